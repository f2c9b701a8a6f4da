package conn

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// othersWithin is how long a check of the set-up waits for further nodes once one has answered.
const othersWithin = 100 * time.Millisecond

// CheckNewPlace returns ErrInvalid if a new log would be unsafe on the given nodes.
func (c *Conn) CheckNewPlace(ctx context.Context, l placement.Layout) error {
	records, err := c.NodeRecords(ctx)
	if err != nil {
		return err
	}
	return c.checkNewPlace(ctx, l, records)
}

func (c *Conn) checkNewPlace(ctx context.Context, l placement.Layout, records []meta.NodeRecord) error {
	if err := c.checkApart(ctx, l, records); err != nil {
		return err
	}
	return c.checkSetUp(ctx, l.Ensemble, records)
}

// checkSetUp returns ErrInvalid if a member reports a hazard that its operator has not accepted. A
// silent node does not count, because a log may be created while its nodes are down.
func (c *Conn) checkSetUp(ctx context.Context, e protocol.Ensemble, records []meta.NodeRecord) error {
	if isRecent(c.setUpFoundSafe.Load()) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, AskTimeout)
	defer cancel()
	answered := sync.OnceFunc(func() { time.AfterFunc(othersWithin, cancel) })
	refusals := make([]error, len(records))
	var wg sync.WaitGroup
	for i, r := range records {
		if e.Index(r.Incarnation) < 0 {
			continue
		}
		wg.Go(func() {
			id, err := c.askIdentity(ctx, "http://"+cmp.Or(r.HTTP, r.UDP))
			if err != nil {
				return
			}
			answered()
			if len(id.Unsafe) > 0 {
				refusals[i] = failure.Invalid("", "", "node %s is set up unsafely (%s), as 'btrlog cluster status' "+
					"explains; %s", r.ID, id.Unsafe, id.Unsafe[0].Advice())
			}
		})
	}
	wg.Wait()
	if err := cmp.Or(refusals...); err != nil {
		return err
	}
	now := time.Now()
	c.setUpFoundSafe.Store(&now)
	return nil
}
