package client

import (
	"context"
	"errors"
	"fmt"

	"github.com/btrlog/btrlog/internal/archive/folders"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
)

// Delete implements btrlog.Client.DeleteLog.
func (c *Client) Delete(ctx context.Context, d takeover.Deletion, dryRun bool) error {
	const op = takeover.DeleteOp
	if c.Closed() {
		return failure.Closed(op, d.Name)
	}
	ctx, done := c.StepsContext(ctx, op, d.Name)
	defer done()
	err := c.delete(ctx, d, dryRun)
	if d.Unchanged && errors.Is(err, meta.ErrReplaced) {
		err = &failure.Error{Kind: failure.ErrFenced, Err: meta.ErrReplaced}
	}
	return c.Finish(op, d.Name, err)
}

func (c *Client) delete(ctx context.Context, d takeover.Deletion, dryRun bool) error {
	if err := c.Require(ctx, takeover.DeleteOp, d.Name, conn.Delete); err != nil {
		return err
	}
	if !dryRun {
		defer c.Records.Void(d.Name)
		return c.Takeover.Delete(ctx, d)
	}
	rec, err := c.Takeover.CheckDelete(ctx, d)
	if err != nil {
		return err
	}
	return c.CheckFence(ctx, takeover.DeleteOp, rec)
}

// IsDeleted implements btrlog.Client.IsDeleted.
func (c *Client) IsDeleted(ctx context.Context, id protocol.LogID) (bool, error) {
	const op = "look up"
	if c.Closed() {
		return false, failure.Closed(op, "")
	}
	ctx, done := c.StepsContext(ctx, op, "")
	defer done()
	deleted, err := c.Catalog.IsDeleted(ctx, id)
	return deleted, c.Finish(op, "", err)
}

// SweepTally is the inner form of btrlog.Remains.
type SweepTally = folders.Tally

// Sweep implements btrlog.Client.Sweep and, with forecast, btrlog.Client.ForecastSweep.
func (c *Client) Sweep(ctx context.Context, id protocol.LogID, forecast bool) (SweepTally, error) {
	op := fmt.Sprintf("sweep the objects of log %v", id)
	if c.Closed() {
		return SweepTally{}, failure.Closed(op, "")
	}
	ctx, done := timelimit.WithoutProgress(ctx, c.Config.Timeout, "the object store did not answer")
	defer done()
	sweeper := folders.New(c.Store, c.Catalog)
	if forecast {
		tally, err := sweeper.Forecast(ctx, id, nil)
		return tally, c.Finish(op, "", err)
	}
	tally, err := sweeper.Sweep(ctx, id, nil)
	return tally, c.Finish(op, "", err)
}
