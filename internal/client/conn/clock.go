package conn

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
)

// clocksAsked is the least number of clocks whose median one wrong clock cannot move.
const clocksAsked = 3

// ClusterTime implements btrlog.Client.ClusterTime. Every HTTP reply has the time, so nodes of all
// releases tell it.
func (c *Conn) ClusterTime(ctx context.Context) (time.Time, error) {
	const op = "read the clocks"
	if c.Closed() {
		return time.Time{}, failure.Closed(op, "")
	}
	ctx, done := c.CallContext(ctx)
	defer done()

	// The given addresses cost no request to the object store.
	now, err := c.medianClock(ctx, c.givenNodes())
	if err != nil {
		var addresses []string
		if addresses, err = c.addressesOfRunningNodes(ctx); err == nil {
			now, err = c.medianClock(ctx, addresses)
		}
	}
	return now, c.Finish(op, "", err)
}

func (c *Conn) addressesOfRunningNodes(ctx context.Context) (addresses []string, _ error) {
	nodes, err := c.NodeRecords(ctx)
	for _, n := range nodes {
		if n.State != meta.Retired && !n.Failed && !n.Stopped && n.HTTP != "" {
			addresses = append(addresses, n.HTTP)
		}
	}
	return addresses, err
}

// medianClock returns the earlier of two answers, because its callers delete what is old.
func (c *Conn) medianClock(ctx context.Context, addresses []string) (time.Time, error) {
	failures := []error{errors.New("no node has told its time")}
	for some := range slices.Chunk(addresses, clocksAsked) {
		began := time.Now()
		atStart := make([]time.Time, len(some))
		errs := make([]error, len(some))
		var asking sync.WaitGroup
		for i, address := range some {
			asking.Go(func() {
				atStart[i], errs[i] = c.readClock(ctx, address)
				if errs[i] == nil { // a silent node delays the result, and must not age it
					atStart[i] = atStart[i].Add(-time.Since(began))
				}
			})
		}
		asking.Wait()

		atStart = slices.DeleteFunc(atStart, time.Time.IsZero)
		if len(atStart) > 0 {
			slices.SortFunc(atStart, time.Time.Compare)
			return atStart[(len(atStart)-1)/2].Add(time.Since(began)), nil
		}
		failures = append(failures[:1], errs[0])
	}
	return time.Time{}, &failure.Error{Kind: failure.ErrUnavailable, Retryable: true, Err: errors.Join(failures...)}
}

func (c *Conn) readClock(ctx context.Context, address string) (time.Time, error) {
	ctx, cancel := context.WithTimeout(ctx, AskTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodHead, "http://"+address+"/healthz", nil)
	if err != nil {
		return time.Time{}, err
	}
	reply, err := c.Transport.HTTP().Do(request)
	if err != nil {
		return time.Time{}, err
	}
	_ = reply.Body.Close() // it is empty
	now, err := http.ParseTime(reply.Header.Get("Date"))
	if err != nil {
		return time.Time{}, fmt.Errorf("the reply of %s has no time: %w", address, err)
	}
	return now, nil
}
