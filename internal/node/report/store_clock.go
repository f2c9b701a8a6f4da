package report

import (
	"context"
	"net/http"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/node/respond"
)

// Only a write tells a store's time, and those who judge a copy may only read. So a node reads the
// clock for them. It does so only when asked, which a cluster without mirrors never is.

const (
	// clockLasts is how long a reading is carried on by the node's monotonic clock.
	clockLasts = time.Minute
	// vagueClock is the uncertainty from which a reading is not kept, as after a slow write.
	vagueClock = 3 * time.Second
)

// storeClock keeps the last reading of the object store's clock.
type storeClock struct {
	read func(context.Context) (meta.StoreClock, error)
	turn chan struct{} // holds a token while last is in use, also across a read
	last meta.StoreClock
}

func (c *storeClock) current(ctx context.Context) (meta.StoreClock, error) {
	select {
	case c.turn <- struct{}{}:
		defer func() { <-c.turn }()
	case <-ctx.Done():
		return meta.StoreClock{}, context.Cause(ctx)
	}
	if !c.last.At.IsZero() && time.Since(c.last.At) < clockLasts {
		return c.last, nil
	}

	reading, err := c.read(ctx)
	if err == nil && reading.Latest.Sub(reading.Earliest) < vagueClock {
		c.last = reading
	}
	return reading, err
}

// ServeStoreTime serves wire.StoreTimePath.
func (rep *Reporter) ServeStoreTime(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), mirrorsPatience)
	defer cancel()
	clock, err := rep.storeClock.current(ctx)
	if err != nil {
		http.Error(w, "the object store does not tell its time", http.StatusServiceUnavailable)
		return
	}
	earliest, latest := clock.Bounds(time.Now())
	respond.JSON(w, wire.StoreTime{Earliest: earliest, Latest: latest})
}
