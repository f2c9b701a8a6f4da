package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
)

// The simulated operator names the nodes of an open. It sees which disks are damaged, so that no
// ensemble exceeds the failure model (S6).

// errFewNodes means that a listing shows fewer registered nodes than the log needs.
var errFewNodes = errors.New("not enough nodes registered")

// target returns the nodes that an open names, if any. The gone ones must not hold the log.
func (c *client) target(ctx context.Context, o *openOptions, gone []protocol.Incarnation) (takeover.Target, error) {
	w, l := c.world, c.intent.log
	if !o.change && !o.survey && !o.move {
		return takeover.Target{}, nil
	}
	records, err := host{c}.NodeRecords(ctx)
	if err != nil {
		return takeover.Target{}, err
	}
	recorded, _, err := w.recorded(l)
	if err != nil || recorded == nil {
		return takeover.Target{}, err
	}

	old := shape{len(recorded), w.quorum(l)}
	to := cmp.Or(o.resize, old)
	all := membersOf(records, gone)
	e, err := c.choose(all, recorded, to.n, o)
	if err != nil {
		return takeover.Target{}, err
	}
	if o.move {
		e = others(all, recorded, to.n)
	}
	if _, e, err = meta.EnsembleID(e); err != nil || e.Equal(recorded) && to == old {
		return takeover.Target{}, err
	}
	c.intent.named = e
	w.targets[c], c.targetQw = e, to.qw
	return takeover.Target{Nodes: e.Names(), WriteQuorum: to.qw}, nil
}

func membersOf(records []meta.NodeRecord, gone []protocol.Incarnation) (all protocol.Ensemble) {
	for _, r := range records {
		if !slices.Contains(gone, r.Incarnation) {
			all = append(all, protocol.Member{Node: r.ID, Incarnation: r.Incarnation, Zone: r.Zone})
		}
	}
	return all
}

// choose picks n of all nodes. It starts from the recorded ensemble and replaces the members that
// are gone. If o.change is set, it also picks a node at random for the place of one healthy member.
func (c *client) choose(all, recorded protocol.Ensemble, n int, o *openOptions) (protocol.Ensemble, error) {
	w := c.world
	isDamaged := func(m protocol.Member) bool { return !w.healed && w.byID[m.Node].damageOf(c.intent.log.id).any }
	e := slices.DeleteFunc(slices.Clone(recorded), func(m protocol.Member) bool {
		// A node with a new incarnation counts as a new, empty node. A new quorum may tolerate
		// fewer damaged disks than the old one.
		return all.Index(m.Incarnation) < 0 || o.resize != (shape{}) && isDamaged(m)
	})
	for drop := o.change; len(e) > n || drop && len(e) > 0; drop = false {
		i := c.rng.IntN(len(e))
		e = slices.Delete(e, i, i+1)
	}
	for _, i := range c.rng.Perm(len(all)) {
		if m := all[i]; len(e) < n && e.Index(m.Incarnation) < 0 && !isDamaged(m) {
			e = append(e, m)
		}
	}
	if len(e) != n {
		return nil, fmt.Errorf("%w: %d, need %d", errFewNodes, len(all), n)
	}
	return e, nil
}

// others picks n nodes, of which as few as possible are recorded.
func others(all, recorded protocol.Ensemble, n int) protocol.Ensemble {
	var e, old protocol.Ensemble
	for _, m := range all {
		if recorded.Index(m.Incarnation) < 0 {
			e = append(e, m)
		} else {
			old = append(old, m)
		}
	}
	return append(e, old...)[:n]
}
