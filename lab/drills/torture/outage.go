//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/drills/torture/fabric"
)

// takeDown injects a fault that keeps logs from committing for as long as it lasts. It destroys no
// data, and every client still reaches the nodes that work.
func (t *trial) takeDown(ctx context.Context, f fault) (undo func() error, err error) {
	c, net := t.cluster, t.cluster.net
	cut := func(h *fabric.Host) { net.set(h, fabric.Conditions{Cut: true}) }
	var dead, hung []string
	free := nothing
	switch f.Kind {
	case quorumDead:
		dead = f.Nodes
	case quorumHung:
		hung = f.Nodes
	case membersDark, zonesDark:
		for _, n := range allNodes {
			if slices.Contains(f.Nodes, n) || f.Kind == zonesDark && zoneOf(n) != f.Zone {
				cut(c.nodes[n].host)
			}
		}
	case moveNoStore:
		i := slices.IndexFunc(t.active, func(l *activeLog) bool { return l.wanted == btrlog.SurviveZoneAndNodeCheap })
		if dead, err = t.nodesOf(ctx, t.active[i].Name); err != nil {
			return nil, err
		}
		dead = dead[:1]
		cut(net.Host("store"))
	case fullAndDead:
		cut(net.Host("store")) // or the node would free itself
		dead = f.Nodes[1:]
		free = c.nodes[f.Nodes[0]].free
		if err := t.fillUp(ctx, f.Nodes[0]); err != nil {
			return nil, err
		}
	}
	for _, n := range dead {
		c.nodes[n].kill()
	}
	for _, n := range hung {
		c.nodes[n].process().Pause()
	}
	return func() error {
		net.set(nil, fabric.Conditions{})
		for _, n := range hung {
			c.nodes[n].process().Resume()
		}
		err := errors.Join(free(), c.each(dead, func(n string) error { return c.startNode(ctx, n) }))
		if err != nil || f.Kind != fullAndDead {
			return err
		}

		// The store is back first, so the healer may give the dead node up. Writers then pause
		// until they have copied all that filled the other node, which outlasts settleTime.
		return t.movesEnded(ctx)
	}, nil
}

var fullShard = regexp.MustCompile(`(?m)^btrlog_node_disk_reserve_only\{.*\} 1$`)

// fillUp fills a node's file system, and has large records appended until the node refuses them.
func (t *trial) fillUp(ctx context.Context, name string) error {
	n := t.cluster.nodes[name]
	if err := errors.Join(n.fill(), t.bulk(ctx, true)); err != nil {
		return err
	}
	err := t.await(ctx, healLimit, func() error {
		text, err := n.get(ctx, t.cluster.authority, "/metrics")
		if err == nil && !fullShard.Match(text) {
			err = fmt.Errorf("%s does not say that it is full", name)
		}
		return err
	})
	return errors.Join(err, t.bulk(ctx, false))
}
