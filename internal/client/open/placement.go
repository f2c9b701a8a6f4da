package btrlog

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// candidates describes the registered nodes for package placement.
func (c *Client) candidates(ctx context.Context) ([]placement.Node, error) {
	records, err := c.nodeRecords(ctx)
	nodes := make([]placement.Node, len(records))
	for i := range records {
		nodes[i] = records[i].Placement()
		nodes[i].Near = c.config.Zone != "" && c.config.Zone == nodes[i].Zone
	}
	return nodes, err
}

// checkPossible returns ErrUnavailable if the registered nodes cannot meet the goal.
func (c *Client) checkPossible(ctx context.Context, g placement.Goal) error {
	nodes, err := c.candidates(ctx)
	if err != nil {
		return err
	}
	if err := placement.Possible(g, nodes); err != nil {
		return &Error{Kind: ErrUnavailable, Retryable: true, Err: err}
	}
	return nil
}

// checkPromise returns ErrInvalid if the nodes that a user has named would break the log's profile.
// A log that is below its profile already may move anywhere, because that may be the way out.
func (c *Client) checkPromise(
	ctx context.Context, rec *meta.LogRecord, recorded, target protocol.Ensemble, qw int,
) error {
	g := rec.Goal()
	if g.Survive == protocol.NoProfile {
		return nil
	}
	nodes, err := c.candidates(ctx)
	if err != nil {
		return err
	}
	if rec.Ensemble != "" && placement.Check(g, recorded, rec.Options.Qw, nodes) != nil {
		return nil
	}
	if err := placement.Check(g, target, qw, nodes); err != nil {
		return invalid("", rec.Name, "%v; name other nodes, or change the profile first", err)
	}
	return nil
}

// rescue returns the options that move a log onto nodes that reply. The result is nil unless the
// log's profile promises to survive failures that leave no write quorum, and that has happened. The
// log is then below its profile until the healer finds better nodes.
func (c *Client) rescue(ctx context.Context, rec *meta.LogRecord) *WriterOptions {
	g := placement.GoalOf(rec.Options.Survive)
	if 2*g.Qw <= g.N+1 {
		return nil // whatever can be opened can also commit
	}
	_, members, qw, err := c.target(ctx, rec, &WriterOptions{})
	if err != nil {
		return nil
	}
	dead := c.silent(ctx, rec.ID, members, qw)
	if left := len(members) - len(dead); left >= qw || left < len(members)-qw+1 {
		return nil
	}
	nodes, err := c.candidates(ctx)
	if err != nil {
		return nil
	}
	// What is left needs no copies, so try it first.
	current := placement.Layout{Ensemble: members, Qw: qw}
	to := placement.Improve(rec.ID, g, current, withConditions(nodes, dead, members))
	if slices.ContainsFunc(to.Ensemble, func(m protocol.Member) bool { return dead.Index(m.Incarnation) >= 0 }) {
		var spares protocol.Ensemble
		for _, n := range nodes {
			if n.Condition == placement.Up && members.Index(n.Incarnation) < 0 {
				spares = append(spares, n.Member)
			}
		}
		dead = append(dead, c.silent(ctx, rec.ID, spares, len(spares))...)
		to = placement.Improve(rec.ID, g, current, withConditions(nodes, dead, slices.Concat(members, spares)))
	}
	living := slices.DeleteFunc(slices.Clone(to.Ensemble), func(m protocol.Member) bool {
		return dead.Index(m.Incarnation) >= 0
	})
	if len(living) < to.Qw {
		return nil
	}
	return &WriterOptions{Nodes: to.Ensemble.Names(), WriteQuorum: to.Qw, automatic: true, rescues: true}
}

// silent returns the nodes that have not replied by the time that enough others have.
func (c *Client) silent(ctx context.Context, log protocol.LogID, e protocol.Ensemble, enough int) protocol.Ensemble {
	var out protocol.Ensemble
	for i, inc := range c.rollCall(ctx, log, e, enough) {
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

// ensembleOf returns an ensemble of the current incarnations of the named nodes.
func (c *Client) ensembleOf(ctx context.Context, names []string) (protocol.Ensemble, error) {
	out := make(protocol.Ensemble, 0, len(names))
	for _, name := range names {
		rec, err := c.catalog.LoadNode(ctx, protocol.NodeID(name))
		if errors.Is(err, meta.ErrNotFound) {
			err = c.unregistered(ctx, name)
		}
		if err != nil {
			return nil, err
		}
		if rec.Record.State == meta.Retired {
			return nil, invalid("", "", "node %q is retired", name)
		}
		out = append(out,
			protocol.Member{Node: rec.Record.ID, Incarnation: rec.Record.Incarnation, Zone: rec.Record.Zone})
	}
	return sorted(out)
}

// unregistered returns the error for an unknown node name. The message lists the registered nodes.
func (c *Client) unregistered(ctx context.Context, name string) error {
	nodes, err := c.nodeRecords(ctx)
	if err != nil {
		return err
	}
	known := make([]string, len(nodes))
	for i, n := range nodes {
		known[i] = string(n.ID)
	}
	if len(known) == 1 {
		return invalid("", "", "node %q is not registered; %s is", name, known[0])
	}
	return invalid("", "", "node %q is not registered; %s are", name, strings.Join(known, " "))
}

// sorted returns the ensemble in the canonical order used for storage and comparison.
func sorted(e protocol.Ensemble) (protocol.Ensemble, error) {
	_, out, err := meta.EnsembleID(e)
	if err != nil {
		return nil, &Error{Kind: ErrInvalid, Err: err}
	}
	return out, nil
}
