package conn

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Candidates describes the registered nodes for package placement.
func (c *Conn) Candidates(ctx context.Context) ([]placement.Node, error) {
	records, err := c.NodeRecords(ctx)
	return c.describe(records), err
}

func (c *Conn) describe(records []meta.NodeRecord) []placement.Node {
	nodes := make([]placement.Node, len(records))
	for i := range records {
		nodes[i] = records[i].Placement()
		nodes[i].Near = c.Config.Zone != "" && c.Config.Zone == nodes[i].Zone
	}
	return nodes
}

// CheckPossible returns ErrUnavailable if the registered nodes cannot meet the goal, and
// ErrInvalid as CheckApart does.
func (c *Conn) CheckPossible(ctx context.Context, g placement.Goal) error {
	records, err := c.NodeRecords(ctx)
	if err != nil {
		return err
	}
	l, err := c.typical(g, records)
	if err != nil {
		return err
	}
	return c.checkApart(ctx, l, records)
}

// typical returns the layout that the nodes would give to some log with this goal.
func (c *Conn) typical(g placement.Goal, records []meta.NodeRecord) (placement.Layout, error) {
	l, err := placement.Choose(1, g, c.describe(records))
	if err != nil {
		return l, &failure.Error{Kind: failure.ErrUnavailable, Retryable: true, Err: err}
	}
	return l, nil
}

func possible(g placement.Goal, nodes []placement.Node) error {
	if err := placement.Possible(g, nodes); err != nil {
		return &failure.Error{Kind: failure.ErrUnavailable, Retryable: true, Err: err}
	}
	return nil
}

// CheckRoom is like CheckPossible for a new log, which must do without the nodes that are at their
// limit of logs.
func (c *Conn) CheckRoom(ctx context.Context, g placement.Goal) error {
	records, err := c.NodeRecords(ctx)
	if err == nil {
		err = possible(g, c.describe(records))
	}
	if err != nil {
		return err
	}
	roomy, full := withRoom(records)
	if l, err := c.typical(g, roomy); err == nil {
		return c.checkNewPlace(ctx, l, roomy)
	}
	const most = 10
	return &failure.Error{Kind: failure.ErrUnavailable, Err: fmt.Errorf("the cluster is full: %d of its nodes have "+
		"as many logs as --max-logs allows (%s), and the others cannot meet %s; add nodes, or delete logs and "+
		"wait for two or three rounds of garbage collection",
		len(full), strings.Join(full[:min(len(full), most)], " "), g)}
}

// withRoom returns the nodes that take new logs, and the names of the others.
func withRoom(records []meta.NodeRecord) (roomy []meta.NodeRecord, full []string) {
	for _, r := range records {
		if r.AtLimit && r.State == meta.Active {
			full = append(full, string(r.ID))
		} else {
			roomy = append(roomy, r)
		}
	}
	return roomy, full
}

// EnsembleOf returns an ensemble of the current incarnations of the named nodes.
func (c *Conn) EnsembleOf(ctx context.Context, names []string) (protocol.Ensemble, error) {
	out := make(protocol.Ensemble, 0, len(names))
	for _, name := range names {
		rec, err := c.Catalog.LoadNode(ctx, protocol.NodeID(name))
		if errors.Is(err, meta.ErrNotFound) {
			err = c.unregistered(ctx, name)
		}
		if err != nil {
			return nil, err
		}
		if rec.Record.State == meta.Retired {
			return nil, failure.Invalid("", "", "node %q is retired", name)
		}
		out = append(out,
			protocol.Member{Node: rec.Record.ID, Incarnation: rec.Record.Incarnation, Zone: rec.Record.Zone})
	}
	_, out, err := meta.EnsembleID(out)
	if err != nil {
		return nil, &failure.Error{Kind: failure.ErrInvalid, Err: err}
	}
	return out, nil
}

// unregistered returns the error for an unknown node name. The message lists the registered nodes.
func (c *Conn) unregistered(ctx context.Context, name string) error {
	nodes, err := c.NodeRecords(ctx)
	if err != nil {
		return err
	}
	known := make([]string, len(nodes))
	for i, n := range nodes {
		known[i] = string(n.ID)
	}
	if len(known) == 1 {
		return failure.Invalid("", "", "node %q is not registered; %s is", name, known[0])
	}
	return failure.Invalid("", "", "node %q is not registered; %s are", name, strings.Join(known, " "))
}

// ForwardingZone returns the zone that the state machines use to choose forwarders. It is empty if
// all messages must go directly.
func (c *Conn) ForwardingZone() string {
	if c.Config.NoForwarding {
		return ""
	}
	return c.Config.Zone
}

// FirstLayout returns the nodes for a log that has none yet. All clients of one release arrive at
// the same ones.
func (c *Conn) FirstLayout(ctx context.Context, rec *meta.LogRecord) (placement.Layout, error) {
	return c.FirstLayoutAmong(ctx, rec, nil)
}

// FirstLayoutAmong is like FirstLayout with the result of NodeRecords, unless that is nil.
func (c *Conn) FirstLayoutAmong(
	ctx context.Context, rec *meta.LogRecord, records []meta.NodeRecord,
) (_ placement.Layout, err error) {
	if records == nil {
		if records, err = c.NodeRecords(ctx); err != nil {
			return placement.Layout{}, err
		}
	}
	roomy, full := withRoom(records)
	l, err := placement.ChooseFirst(rec.ID, rec.Goal(), c.describe(roomy))
	if err != nil && len(full) > 0 { // the log was created in time, so it must open
		l, err = placement.ChooseFirst(rec.ID, rec.Goal(), c.describe(records))
	}
	if err != nil {
		return l, &failure.Error{Kind: failure.ErrUnavailable, Log: rec.Name, Retryable: true, Err: err}
	}
	for i := range records {
		if l.Ensemble.Index(records[i].Incarnation) >= 0 {
			c.Transport.Introduce(ctx, &records[i])
		}
	}
	return l, nil
}
