package open

import (
	"context"
	"fmt"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
)

// CheckOpen implements btrlog.Client.CheckOpen.
func (c *Client) CheckOpen(ctx context.Context, name string, o Options) error {
	const op = "open writer"
	if c.Closed() {
		return failure.Closed(op, name)
	}
	ctx, done := c.StepsContext(ctx, op, name)
	defer done()
	if err := o.Check(op, name); err != nil {
		return err
	}
	if err := c.requireRights(ctx, op, name, &o); err != nil {
		return err
	}

	admit := func(rec *meta.LogRecord) error { return c.admit(rec, &o) }
	log, err := c.checkTakeover(ctx, name, &o, admit)
	if err == nil && log == nil {
		log = new(meta.Log)
		if *log, err = c.Catalog.Load(ctx, name); err == nil {
			err = admit(&log.Record)
		}
	}
	if err == nil && o.AcceptLoss == nil {
		err = c.CheckFence(ctx, op, &log.Record)
	}
	return c.Finish(op, name, err)
}

// CheckFence stands for the fence in a dry run. It waits until a read quorum of the log's nodes
// answers with their recorded disks. A client that may not read cannot ask them, and gets nil.
func (c *Client) CheckFence(ctx context.Context, op string, rec *meta.LogRecord) error {
	if rec.Ensemble == "" || c.Require(ctx, op, rec.Name, conn.Read) != nil {
		return nil
	}
	members, err := c.Catalog.LoadEnsemble(ctx, rec.Ensemble)
	if err != nil {
		return err
	}
	need := len(members) - rec.Options.Qw + 1
	for {
		e := &failure.Error{Kind: failure.ErrUnavailable, Op: op, Log: rec.Name, Retryable: true}
		for i, inc := range c.RollCall(ctx, rec.ID, members, need) {
			if inc != members[i].Incarnation {
				e.Missing = append(e.Missing, string(members[i].Node))
			}
			if inc != members[i].Incarnation && inc != 0 {
				e.Replaced = append(e.Replaced, string(members[i].Node))
			}
		}
		answered := len(members) - len(e.Missing)
		if answered >= need {
			return nil
		}
		if len(members)-len(e.Replaced) < need || retry.Sleep(ctx, rollCallPause) != nil {
			e.Err = fmt.Errorf("%d of %d recorded nodes answered, need %d", answered, len(members), need)
			return e
		}
	}
}

const rollCallPause = 100 * time.Millisecond

// requireRights precedes the fence. The nodes let a client that may delete acquire an epoch, and
// one that may append get as far as the loss. They would refuse either only when the writer has
// ended.
func (c *Client) requireRights(ctx context.Context, op, name string, o *Options) error {
	if c.IsNode() {
		return nil // takeoverOnce has the better error
	}
	needs := conn.Append
	if o.AcceptLoss != nil {
		needs |= conn.Trim
	}
	return c.Require(ctx, op, name, needs)
}
