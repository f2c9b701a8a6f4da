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
	const op = WriteOp
	if c.Closed() {
		return failure.Closed(op, name)
	}
	ctx, done := c.StepsContext(ctx, op, name)
	defer done()
	if err := c.Admit(ctx, name, &o); err != nil {
		return c.Finish(op, name, err)
	}

	rec, err := c.Takeover.CheckWrite(ctx, op, name, &o.Write)
	if err == nil && o.AcceptLoss == nil {
		err = c.CheckFence(ctx, op, rec)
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
		e := c.Takeover.Absentees(ctx, op, rec, members, need)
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
