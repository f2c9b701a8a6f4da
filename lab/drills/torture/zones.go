//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/drills/torture/fabric"
)

// verbLimit is how long a command such as "btrlog cluster drain" may take.
const verbLimit = 2 * time.Minute

// injectMove is inject for the faults that make the healer move logs. The returned function also
// waits until every log is back at its profile, and every writer commits again.
func (t *trial) injectMove(ctx context.Context, f fault) (heal func() error, err error) {
	undo := nothing
	if f.Kind.outage() {
		undo, err = t.takeDown(ctx, f)
	}
	switch f.Kind {
	case zoneCut:
		undo, err = t.cutZone(ctx, f)
	case drain:
		undo = func() error { return t.verb(ctx, "cluster", "undrain", f.Nodes[0]) }
		if err = t.verb(ctx, "cluster", "drain", f.Nodes[0]); err == nil {
			err = t.emptied(ctx, t.logs, f.Nodes, 0) // the command has said that it is done
		}
	case deadReturn, deadWipe, deadReplace:
		undo, err = t.giveUp(ctx, f)
	case leaderKill:
		undo, err = t.killLeader(ctx, f.Nodes[0])
	case resize:
		err = t.resize(ctx)
	}
	return func() error {
		if err := undo(); err != nil {
			return err
		}
		return t.movesEnded(ctx)
	}, err
}

// movesEnded waits until the healer has no reason to move a log, and every writer commits again.
func (t *trial) movesEnded(ctx context.Context) error {
	if err := t.atProfiles(ctx); err != nil {
		return err
	}
	return t.commits(ctx, clients)
}

// verb runs a btrlog command as an operator would. It runs on the store's host, which is in no
// zone.
func (t *trial) verb(ctx context.Context, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, verbLimit)
	defer cancel()
	c := t.cluster
	store := c.net.Host("store")
	args = append(args, "--store", "http://"+store.Address(), "--timeout", "30s")
	if c.authority != nil {
		args = append(args, "--credentials", c.authority.holder("admin"))
	}
	return store.Run(ctx, "", c.binary, args...)
}

// cutZone separates a zone's nodes and its client from all other hosts, until the active logs have
// left the zone. Nobody takes the client's logs over, so its writers must survive being displaced.
func (t *trial) cutZone(ctx context.Context, f fault) (undo func() error, err error) {
	c, zone := t.cluster, f.Zone
	dark := slices.DeleteFunc(slices.Clone(allNodes), func(n string) bool { return zoneOf(n) != zone })
	var inside []*fabric.Host
	for _, n := range dark {
		inside = append(inside, c.nodes[n].host)
	}
	var outside []string
	for _, client := range clients {
		if zoneOf(client) == zone {
			inside = append(inside, c.clients[client].host)
		} else {
			outside = append(outside, client)
		}
	}
	for _, a := range c.net.Hosts {
		for _, b := range c.net.Hosts {
			if slices.Contains(inside, a) != slices.Contains(inside, b) {
				c.net.Set(a, b, fabric.Conditions{Cut: true})
			}
		}
	}
	undo = func() error { c.net.set(nil, fabric.Conditions{}); return nil }
	t.watch.hold(f.cutOff())
	// Older logs without a profile may have two nodes in the zone, so they cannot move now.
	if err := t.emptied(ctx, t.active, dark, healLimit); err != nil {
		return undo, err
	}
	return undo, t.commits(ctx, outside)
}

// giveUp kills a node and waits until all logs have left it. The node returns only then, so that at
// most one disk is missing at a time.
func (t *trial) giveUp(ctx context.Context, f fault) (undo func() error, err error) {
	name, limit := f.Nodes[0], healLimit
	n := t.cluster.nodes[name]
	n.kill()
	undo = func() error { return t.cluster.startNode(ctx, name) }
	switch f.Kind {
	case deadWipe:
		err = os.RemoveAll(n.dir)
	case deadReplace:
		limit, err = 0, t.verb(ctx, "cluster", "replace", name, f.To)
		undo = func() error {
			if err := t.cluster.startNode(ctx, name); err != nil {
				return err
			}
			return t.verb(ctx, "cluster", "undrain", name)
		}
	}
	if err == nil {
		t.watch.hold("")
		err = t.emptied(ctx, t.logs, f.Nodes, limit)
	}
	if err != nil {
		return undo, err
	}
	return undo, t.commits(ctx, clients)
}

// killLeader begins a drain and kills the healer's leader. Another node must take over, and the
// drain must finish without being requested again.
func (t *trial) killLeader(ctx context.Context, drained string) (undo func() error, err error) {
	old, err := t.leader(ctx, "")
	if err == nil {
		err = t.verb(ctx, "cluster", "drain", "--no-wait", drained)
	}
	if err != nil {
		return nil, err
	}
	t.observe(ctx) // the leader's counts die with it
	t.cluster.nodes[old].kill()
	next, err := t.leader(ctx, old)
	if err == nil {
		t.say("%s leads after %s", next, old)
	}
	return func() error {
		// The drain may need the old leader as the spare of its zone.
		if err := t.cluster.startNode(ctx, old); err != nil {
			return err
		}
		if err := t.emptied(ctx, t.logs, []string{drained}, healLimit); err != nil {
			return err
		}
		return t.verb(ctx, "cluster", "undrain", drained)
	}, err
}

// resizes maps each profile to the one that a resize gives it.
var resizes = map[btrlog.Profile]btrlog.Profile{
	"":                             btrlog.SurviveNode,
	btrlog.SurviveNode:             btrlog.SurviveZone,
	btrlog.SurviveZone:             btrlog.SurviveZoneAndNode,
	btrlog.SurviveZoneAndNode:      btrlog.SurviveZoneAndNodeCheap,
	btrlog.SurviveZoneAndNodeCheap: btrlog.SurviveZone,
}

// resize changes the profiles of the active logs, and of as many idle ones.
func (t *trial) resize(ctx context.Context) error {
	var names []string
	to := map[string]string{}
	for _, l := range t.logs[max(0, len(t.logs)-2*len(t.active)):] {
		l.wanted = resizes[l.wanted]
		names, to[l.Name] = append(names, l.Name), string(l.wanted)
	}
	return t.cluster.each(names, func(log string) error {
		return t.verb(ctx, "log", "set", "--survive", to[log], log)
	})
}

// commits waits until each writer on the given clients has committed another record.
func (t *trial) commits(ctx context.Context, on []string) error {
	return t.cluster.each(on, func(client string) error {
		for _, l := range t.active {
			if err := t.cluster.clients[client].call(ctx, healLimit, command{Do: "commit", Log: l.Name}); err != nil {
				return err
			}
		}
		return nil
	})
}

// nodesFor returns the nodes of a new log. They include the members, which the plan aims at. The
// cheap profile uses only two zones, and "turn" selects them.
func nodesFor(p btrlog.Profile, members []string, turn int) []string {
	switch p {
	case btrlog.SurviveZoneAndNode:
		return slices.Concat(members, partners)
	case btrlog.SurviveZoneAndNodeCheap:
		return slices.DeleteFunc(slices.Concat(members, partners), func(n string) bool {
			return zoneOf(n) == zones[turn%len(zones)]
		})
	}
	return slices.Clone(members)
}

// strayed reports whether an active log was resized or has left a member. The next fault would then
// miss it. A cheap log does not count, because it leaves every node that is silent for a second.
func (t *trial) strayed(ctx context.Context) (bool, error) {
	for _, l := range t.active {
		on, err := t.nodesOf(ctx, l.Name)
		if err != nil {
			return false, fmt.Errorf("find the nodes of %s: %w", l.Name, err)
		}
		left := slices.ContainsFunc(t.members, func(m string) bool { return !slices.Contains(on, m) })
		if l.wanted != l.Profile || left && l.Profile != btrlog.SurviveZoneAndNodeCheap {
			return true, nil
		}
	}
	return false, nil
}
