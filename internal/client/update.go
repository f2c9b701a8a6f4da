package client

import (
	"cmp"
	"context"

	"github.com/btrlog/btrlog/internal/client/conn"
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

// Update is the argument of Client.UpdateLog.
type Update struct {
	Name   string
	ID     protocol.LogID // if zero, the name decides at the start
	Kind   string
	Resize *Resize // nil keeps the shape
	// Change edits the options, and may run more than once.
	Change func(*meta.Options)
	DryRun bool
}

// UpdateLog implements btrlog.Client.UpdateLog.
func (c *Client) UpdateLog(ctx context.Context, u Update) (Log, error) {
	const op = "update"
	if c.Closed() {
		return Log{}, failure.Closed(op, u.Name)
	}
	ctx, done := c.StepsContext(ctx, op, u.Name)
	defer done()
	log, err := c.update(ctx, op, u)
	if err != nil {
		return Log{}, c.Finish(op, u.Name, err)
	}
	info, err := c.logInfo(ctx, &log.Record)
	return info, c.Finish(op, u.Name, err)
}

func (c *Client) update(ctx context.Context, op string, u Update) (meta.Log, error) {
	if u.Resize == nil && !u.DryRun { // one write checks and changes all
		return c.Catalog.SetOptionsAs(ctx, u.Name, u.ID, u.Kind, u.Change)
	}
	planned, err := c.checkUpdate(ctx, op, u)
	if err != nil || u.DryRun {
		return planned, err
	}
	id := planned.Record.ID
	if _, err := c.Catalog.SetGoal(ctx, u.Name, id, planned.Record.Goal()); err != nil {
		return meta.Log{}, err
	}
	c.CallHealer(ctx, u.Name)
	return c.Catalog.SetOptionsAs(ctx, u.Name, id, u.Kind, u.Change)
}

// checkUpdate returns the record as the update would leave it, or what would refuse either part.
func (c *Client) checkUpdate(ctx context.Context, op string, u Update) (meta.Log, error) {
	var goal placement.Goal
	if u.Resize != nil {
		var err error
		if goal, err = u.Resize.goal(); err != nil {
			return meta.Log{}, failure.Invalid("", u.Name, "%v", err)
		}
		if err := c.CheckPossible(ctx, goal); err != nil {
			return meta.Log{}, err
		}
	}

	log, err := c.Catalog.Load(ctx, u.Name)
	if err != nil {
		return log, err
	}
	rec := &log.Record
	if u.ID != 0 && rec.ID != u.ID {
		return log, &failure.Error{Kind: failure.ErrNotFound, Err: meta.ErrReplaced}
	}
	wanted := rec.Options
	u.Change(&wanted)
	if err := wanted.Check(); err != nil {
		return log, failure.Invalid("", u.Name, "%v", err)
	}
	if wanted.Retention != rec.Options.Retention {
		if err := c.Require(ctx, op, u.Name, conn.Trim); err != nil {
			return log, err
		}
	}
	if err := rec.AdmitOptions(u.Kind, wanted); err != nil {
		return log, err
	}

	rec.Options = wanted
	if u.Resize != nil && goal != rec.Goal() {
		rec.Wanted = goal
	}
	return log, nil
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
