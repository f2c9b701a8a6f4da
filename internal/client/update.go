package client

import (
	"cmp"
	"context"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Resize is the inner form of btrlog.Resize, which documents the fields.
type Resize struct {
	Survive                      string
	Replicas, WriteQuorum, Zones int
}

// goal validates r. A field that agrees with the profile is allowed, so that the options of one log
// can be used to create another.
func (r Resize) goal() (placement.Goal, error) {
	p, err := protocol.ParseProfile(r.Survive)
	if err != nil {
		return placement.Goal{}, err
	}
	g := placement.GoalOf(p)
	g.N, g.Zones = cmp.Or(r.Replicas, g.N), cmp.Or(r.Zones, g.Zones)
	g.Qw = cmp.Or(r.WriteQuorum, g.Qw, g.N/2+1)
	return g, g.Validate()
}

// resize records a log's new goal, if the cluster can meet it, and tells the healer.
func (c *Client) resize(ctx context.Context, name string, r Resize) error {
	g, err := r.goal()
	if err != nil {
		return failure.Invalid("", name, "%v", err)
	}
	if err := c.CheckPossible(ctx, g); err != nil {
		return err
	}
	if _, err := c.Catalog.SetGoal(ctx, name, 0, g); err != nil {
		return err
	}
	c.CallHealer(ctx, name)
	return nil
}

// UpdateLog implements btrlog.Client.UpdateLog. A nil resize keeps the shape. The function change
// edits the options, and may run more than once.
func (c *Client) UpdateLog(
	ctx context.Context, name, kind string, resize *Resize, change func(*meta.Options),
) (Log, error) {
	const op = "update"
	if c.Closed() {
		return Log{}, failure.Closed(op, name)
	}
	ctx, done := c.StepsContext(ctx, op, name)
	defer done()
	if resize != nil {
		if err := c.resize(ctx, name, *resize); err != nil {
			return Log{}, c.Finish(op, name, err)
		}
	}
	log, err := c.Catalog.SetOptionsAs(ctx, name, kind, change)
	if err != nil {
		return Log{}, c.Finish(op, name, err)
	}
	info, err := c.logInfo(ctx, &log.Record)
	return info, c.Finish(op, name, err)
}

// Change runs one change of a log's metadata under the client's timeout.
func (c *Client) Change(ctx context.Context, op, name string, change func(context.Context) (meta.Log, error)) error {
	if c.Closed() {
		return failure.Closed(op, name)
	}
	ctx, done := c.StepsContext(ctx, op, name)
	defer done()
	_, err := change(ctx)
	return c.Finish(op, name, err)
}
