package takeover

import (
	"context"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Rescue returns a target of nodes that reply. It is needed only if the log's profile promises to
// survive failures that leave no write quorum, and that has happened. The log is then below its
// profile until the healer finds better nodes.
func (c *Client) Rescue(ctx context.Context, rec *meta.LogRecord) (_ Target, needed bool) {
	if !needsRescues(rec) {
		return Target{}, false
	}
	g := placement.GoalOf(rec.Options.Survive)
	l, err := c.layoutOf(ctx, rec, Target{}, nil)
	if err != nil {
		return Target{}, false
	}
	members, qw := l.target, l.qw
	dead := c.silent(ctx, rec.ID, members, qw)
	if left := len(members) - len(dead); left >= qw || left < len(members)-qw+1 {
		return Target{}, false
	}
	nodes, err := c.host.Candidates(ctx)
	if err != nil {
		return Target{}, false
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
		return Target{}, false
	}
	return Target{Nodes: to.Ensemble.Names(), WriteQuorum: to.Qw, ChosenBy: ByRescue}, true
}

// needsRescues reports whether the nodes that suffice to open the log can be too few to commit.
func needsRescues(rec *meta.LogRecord) bool {
	g := placement.GoalOf(rec.Options.Survive)
	return 2*g.Qw > g.N+1
}

// silent returns the nodes that have not replied by the time that enough others have.
func (c *Client) silent(ctx context.Context, log protocol.LogID, e protocol.Ensemble, enough int) protocol.Ensemble {
	var out protocol.Ensemble
	for i, inc := range c.host.RollCall(ctx, log, e, enough) {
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

// strandedEvery is the pause between two roll calls of an open that has not ended.
const strandedEvery = time.Second

// watchTarget ends the call with ErrStranded, if that is what it is.
func (c *Call) watchTarget(ctx context.Context) {
	for c.attempt.host.Sleep(ctx, strandedEvery) == nil {
		if c.attempt.isStranded(ctx) {
			c.mu.Lock()
			c.stranded = true
			c.mu.Unlock()
			c.link.Push()
			return
		}
	}
}

// isStranded needs two roll calls to agree, because a node that is busy with copies may miss one.
func (a *attempt) isStranded(ctx context.Context) bool {
	rec, l := &a.raised.Record, a.layout
	if silent := a.silent(ctx, rec.ID, l.target, l.qw); len(l.target)-len(silent) >= l.qw {
		return false
	}
	to, needed := a.Rescue(ctx, rec)
	return needed && ctx.Err() == nil && (to.WriteQuorum != l.qw || !slices.Equal(to.Nodes, l.target.Names()))
}
