package takeover

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Target says on which nodes a log goes on. The zero value keeps those that it has.
// btrlog.WriterOptions documents the first three fields.
type Target struct {
	Nodes       []string
	Replace     map[string]string
	WriteQuorum int
	ChosenBy    Chooser
}

// Chooser is who has named the nodes of a Target.
type Chooser uint8

// The choosers. Only a user's nodes must meet the log's profile.
const (
	ByUser Chooser = iota
	ByCluster
	ByRescue
)

func (t Target) namesNodes() bool { return len(t.Nodes)+len(t.Replace) > 0 }

// allWithin returns how long an open waits for nodes beyond the write quorum. When one node is
// replaced, the other nodes already form a quorum. A move that did not wait could therefore end
// without the copy that it was made for. A rescue does not wait, because appends have stopped.
func (t Target) allWithin() protocol.Time {
	if t.namesNodes() && t.ChosenBy == ByCluster {
		return protocol.Time(2 * time.Second)
	}
	return 0
}

// layout is where a log is, and where an open puts it. A log that was never opened has no committed
// records, so the target serves as both.
type layout struct {
	recorded, target protocol.Ensemble
	recordedQw, qw   int
}

// members returns the nodes of both ensembles.
func (l layout) members() protocol.Ensemble {
	all := slices.Clone(l.recorded)
	for _, m := range l.target {
		if l.recorded.Index(m.Incarnation) < 0 {
			all = append(all, m)
		}
	}
	return all
}

// layoutOf resolves a target. The records of all nodes may be nil.
func (c *Client) layoutOf(
	ctx context.Context, rec *meta.LogRecord, to Target, nodes []meta.NodeRecord,
) (l layout, err error) {
	if rec.Ensemble != "" {
		if l.recorded, err = c.catalog.LoadEnsemble(ctx, rec.Ensemble); err != nil {
			return l, err
		}
		l.recordedQw = min(rec.Options.Qw, len(l.recorded))
	}

	var chosen placement.Layout
	switch {
	case len(to.Nodes) > 0:
		chosen.Ensemble, err = c.host.EnsembleOf(ctx, to.Nodes)
	case len(to.Replace) > 0:
		chosen.Ensemble, err = c.replace(ctx, rec.Name, l.recorded, c.replacing.rest(rec.ID, l.recorded, to.Replace))
	case l.recorded != nil:
		l.target, l.qw = l.recorded, rec.Options.Qw
		return l, nil
	default:
		chosen, err = c.host.FirstLayoutAmong(ctx, rec, nodes)
	}
	if err != nil {
		return l, err
	}

	l.target = chosen.Ensemble
	l.qw = cmp.Or(to.WriteQuorum, chosen.Qw, usualQuorum(rec, len(l.target)))
	if l.qw > len(l.target) {
		return l, failure.Invalid("", rec.Name, "write quorum %d of %d nodes", l.qw, len(l.target))
	}
	if l.recorded == nil {
		l.recorded, l.recordedQw = l.target, l.qw
	}
	return l, nil
}

func usualQuorum(rec *meta.LogRecord, nodes int) int {
	switch goal := rec.Goal(); nodes {
	case goal.N:
		return goal.Qw
	case rec.Options.N:
		return rec.Options.Qw
	}
	return nodes/2 + 1
}

func (c *Client) replace(
	ctx context.Context, log string, recorded protocol.Ensemble, swap map[string]string,
) (protocol.Ensemble, error) {
	names := recorded.Names()
	out := slices.Clone(recorded)
	for _, old := range slices.Sorted(maps.Keys(swap)) {
		i, successor := slices.Index(names, old), swap[old]
		if i < 0 {
			return nil, failure.Invalid("", log, "node %q is not one of the log's; %s are", old,
				strings.Join(names, " "))
		}
		if _, moves := swap[successor]; !moves && slices.Contains(names, successor) {
			return nil, failure.Invalid("", log, "node %q holds the log already; a log has each node once", successor)
		}
		e, err := c.host.EnsembleOf(ctx, []string{successor})
		if err != nil {
			return nil, err
		}
		out[i] = e[0]
	}
	_, out, err := meta.EnsembleID(out)
	if err != nil {
		return nil, &failure.Error{Kind: failure.ErrInvalid, Err: err}
	}
	return out, nil
}

// checkProfile returns ErrInvalid if the nodes that a user has named would break the log's profile.
// A log that is below its profile already may move anywhere, because that may be the way out.
func (c *Client) checkProfile(ctx context.Context, rec *meta.LogRecord, l layout) error {
	g := rec.Goal()
	if g.Survive == protocol.NoProfile {
		var from placement.Layout
		if rec.Ensemble != "" {
			from = placement.Layout{Ensemble: l.recorded, Qw: rec.Options.Qw}
		}
		return c.host.CheckApart(ctx, from, placement.Layout{Ensemble: l.target, Qw: l.qw})
	}
	nodes, err := c.host.Candidates(ctx)
	if err != nil {
		return err
	}
	isBelow := rec.Ensemble != "" && placement.Check(g, l.recorded, rec.Options.Qw, nodes) != nil
	if err := placement.Check(g, l.target, l.qw, nodes); err != nil && !isBelow {
		return failure.Invalid("", rec.Name, "%v; name other nodes, or change the profile first", err)
	}
	return nil
}

// Reachable checks that a write quorum of the target nodes replies.
func (c *Client) Reachable(ctx context.Context, op string, rec *meta.LogRecord, to Target) error {
	l, err := c.layoutOf(ctx, rec, to, nil)
	if err != nil {
		return err
	}
	e := c.Absentees(ctx, op, rec, l.target, l.qw)
	if alive := len(l.target) - len(e.Missing); alive < l.qw {
		e.Err = fmt.Errorf("%d of the %d target nodes answered, need %d; the writer is unchanged",
			alive, len(l.target), l.qw)
		return e
	}
	return nil
}

// Absentees makes a roll call. It returns an error without a cause, which names the nodes that had
// not replied with their recorded disks by the time that enough others had.
func (c *Client) Absentees(
	ctx context.Context, op string, rec *meta.LogRecord, members protocol.Ensemble, enough int,
) *failure.Error {
	e := &failure.Error{Kind: failure.ErrUnavailable, Op: op, Log: rec.Name, Retryable: true}
	for i, inc := range c.host.RollCall(ctx, rec.ID, members, enough) {
		if inc == members[i].Incarnation {
			continue
		}
		e.Missing = append(e.Missing, string(members[i].Node))
		if inc != 0 {
			e.Replaced = append(e.Replaced, string(members[i].Node))
		}
	}
	return e
}
