package conn

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/wire"
)

const (
	// nextClockAfter is how long a node may be silent before the next one is asked too.
	nextClockAfter    = 500 * time.Millisecond
	maxStoreTimeBytes = 1 << 10
)

// clockReply is one node's answer about the store's time.
type clockReply struct {
	clock meta.StoreClock
	err   error
}

// StoreClock implements btrlog.Client.StoreTime. It asks one node after the other, because each
// answer may cost a write to the store.
func (c *Conn) StoreClock(ctx context.Context) (meta.StoreClock, error) {
	const op = "read the store's clock"
	if c.Closed() {
		return meta.StoreClock{}, failure.Closed(op, "")
	}
	ctx, done := c.CallContext(ctx)
	defer done()
	addresses, err := c.addressesOfRunningNodes(ctx)
	if err != nil {
		return meta.StoreClock{}, c.Finish(op, "", err)
	}

	reply := c.firstClock(ctx, append(c.givenNodes(), addresses...))
	if reply.err != nil {
		reply.err = &failure.Error{Kind: failure.ErrUnavailable, Retryable: true, Err: reply.err}
	}
	return reply.clock, c.Finish(op, "", reply.err)
}

// firstClock returns the first answer, or else the last failure.
func (c *Conn) firstClock(ctx context.Context, addresses []string) clockReply {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	last := clockReply{err: errors.New("no node is running")}
	replies := make(chan clockReply, len(addresses))
	for asked, answered := 0, 0; answered < len(addresses); {
		var next <-chan time.Time
		if asked < len(addresses) {
			address := addresses[asked]
			go func() { replies <- c.askStoreTime(ctx, address) }()
			asked++
			next = time.After(nextClockAfter)
		}

		select {
		case <-next:
		case last = <-replies: // each request ends with ctx
			answered++
			if last.err == nil {
				return last
			}
		}
	}
	return last
}

func (c *Conn) askStoreTime(ctx context.Context, address string) clockReply {
	ctx, cancel := context.WithTimeout(ctx, AskTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+wire.StoreTimePath, nil)
	if err != nil {
		return clockReply{err: err}
	}
	sent := time.Now()
	reply, err := c.Transport.HTTP().Do(request)
	if err != nil {
		return clockReply{err: err}
	}
	defer func() { _ = reply.Body.Close() }() // the decoder has seen any error
	arrived := time.Now()

	var told wire.StoreTime
	if reply.StatusCode == http.StatusOK {
		err = json.NewDecoder(io.LimitReader(reply.Body, maxStoreTimeBytes)).Decode(&told)
	} else {
		err = errors.New(reply.Status)
	}
	if err != nil {
		return clockReply{err: fmt.Errorf("the node at %s does not tell the time: %w", address, err)}
	}
	clock := meta.StoreClock{At: arrived, Earliest: told.Earliest, Latest: told.Latest.Add(arrived.Sub(sent))}
	return clockReply{clock: clock}
}
