package open

import (
	"context"
	"fmt"
	"slices"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// checkPromise returns ErrInvalid if the nodes that a user has named would break the log's profile.
// A log that is below its profile already may move anywhere, because that may be the way out.
func (c *Client) checkPromise(
	ctx context.Context, rec *meta.LogRecord, recorded, target protocol.Ensemble, qw int,
) error {
	g := rec.Goal()
	if g.Survive == protocol.NoProfile {
		var from placement.Layout
		if rec.Ensemble != "" {
			from = placement.Layout{Ensemble: recorded, Qw: rec.Options.Qw}
		}
		return c.CheckApart(ctx, from, placement.Layout{Ensemble: target, Qw: qw})
	}
	nodes, err := c.Candidates(ctx)
	if err != nil {
		return err
	}
	if rec.Ensemble != "" && placement.Check(g, recorded, rec.Options.Qw, nodes) != nil {
		return nil
	}
	if err := placement.Check(g, target, qw, nodes); err != nil {
		return failure.Invalid("", rec.Name, "%v; name other nodes, or change the profile first", err)
	}
	return nil
}

// Rescue returns the options that move a log onto nodes that reply. The result is nil unless the
// log's profile promises to survive failures that leave no write quorum, and that has happened. The
// log is then below its profile until the healer finds better nodes.
func (c *Client) Rescue(ctx context.Context, rec *meta.LogRecord) *Options {
	if !needsRescues(rec) {
		return nil
	}
	g := placement.GoalOf(rec.Options.Survive)
	_, members, qw, err := c.target(ctx, rec, &Options{})
	if err != nil {
		return nil
	}
	dead := c.silent(ctx, rec.ID, members, qw)
	if left := len(members) - len(dead); left >= qw || left < len(members)-qw+1 {
		return nil
	}
	nodes, err := c.Candidates(ctx)
	if err != nil {
		return nil
	}
	candidates := func(asked protocol.Ensemble) []placement.Node {
		return withConditions(nodes, dead, asked)
	}
	// What is left needs no copies, so try it first.
	current := placement.Layout{Ensemble: members, Qw: qw}
	to := placement.Improve(rec.ID, g, current, candidates(members))
	if slices.ContainsFunc(to.Ensemble, func(m protocol.Member) bool { return dead.Index(m.Incarnation) >= 0 }) {
		var spares protocol.Ensemble
		for _, n := range nodes {
			if n.Condition == placement.Up && members.Index(n.Incarnation) < 0 {
				spares = append(spares, n.Member)
			}
		}
		dead = append(dead, c.silent(ctx, rec.ID, spares, len(spares))...)
		to = placement.Improve(rec.ID, g, current, candidates(slices.Concat(members, spares)))
	}
	living := slices.DeleteFunc(slices.Clone(to.Ensemble), func(m protocol.Member) bool {
		return dead.Index(m.Incarnation) >= 0
	})
	if len(living) < to.Qw {
		return nil
	}
	return &Options{Nodes: to.Ensemble.Names(), WriteQuorum: to.Qw, Automatic: true, rescues: true}
}

// needsRescues reports whether the nodes that suffice to open the log can be too few to commit.
func needsRescues(rec *meta.LogRecord) bool {
	g := placement.GoalOf(rec.Options.Survive)
	return 2*g.Qw > g.N+1
}

// silent returns the nodes that have not replied by the time that enough others have.
func (c *Client) silent(ctx context.Context, log protocol.LogID, e protocol.Ensemble, enough int) protocol.Ensemble {
	var out protocol.Ensemble
	for i, inc := range c.RollCall(ctx, log, e, enough) {
		if inc != e[i].Incarnation {
			out = append(out, e[i])
		}
	}
	return out
}

// withConditions returns the nodes as a roll call has found them. Nodes that were not asked take no
// logs.
func withConditions(nodes []placement.Node, dead, asked protocol.Ensemble) []placement.Node {
	nodes = slices.Clone(nodes)
	for i, n := range nodes {
		switch {
		case dead.Index(n.Incarnation) >= 0:
			nodes[i].Condition = placement.Dead
		case asked.Index(n.Incarnation) < 0:
			nodes[i].Condition = placement.Away
		default:
			nodes[i].Condition = placement.Up
		}
	}
	return nodes
}

// Reachable checks that a write quorum of the target nodes replies. Reopen calls it first, so that
// it does not abandon a working epoch for unreachable nodes.
func (c *Client) Reachable(ctx context.Context, op string, rec *meta.LogRecord, o *Options) error {
	_, target, qw, err := c.target(ctx, rec, o)
	if err != nil {
		return err
	}
	e := &failure.Error{Kind: failure.ErrUnavailable, Op: op, Log: rec.Name, Retryable: true}
	for i, inc := range c.RollCall(ctx, rec.ID, target, qw) {
		if inc == target[i].Incarnation {
			continue
		}
		e.Missing = append(e.Missing, string(target[i].Node))
		if inc != 0 {
			e.Replaced = append(e.Replaced, string(target[i].Node))
		}
	}
	if alive := len(target) - len(e.Missing); alive < qw {
		e.Err = fmt.Errorf("%d of the %d target nodes answered, need %d; the writer is unchanged",
			alive, len(target), qw)
		return e
	}
	return nil
}
