//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/btrlog/btrlog/lab/drills/torture/fabric"
)

// takeoverAfter is the simulated time that it takes to detect a failed client.
const takeoverAfter = 300 * time.Millisecond

// replaceLimit is how long all logs together may take to adopt or replace a node.
const replaceLimit = 60 * time.Second

// inject injects a fault. The returned function removes it and waits until all processes run again.
func (t *trial) inject(ctx context.Context, f fault) (heal func() error, err error) {
	if f.Kind.moves() {
		return t.injectMove(ctx, f)
	}
	c, net := t.cluster, t.cluster.net
	var hosts []*fabric.Host
	for _, n := range f.Nodes {
		hosts = append(hosts, c.nodes[n].host)
	}
	cut := fabric.Conditions{Cut: true}
	switch f.Kind {
	case nodeKill, nodeKillTakeover, allKill:
		// Signal all nodes before waiting for any of them.
		if err := c.each(f.Nodes, func(n string) error { c.nodes[n].kill(); return nil }); err != nil {
			return nil, err
		}
		restart := func() error {
			return c.each(f.Nodes, func(n string) error { return c.startNode(ctx, n) })
		}
		switch f.Kind {
		case allKill:
			return nothing, restart()
		case nodeKillTakeover:
			if err := t.wait(ctx, f.For/4); err != nil {
				return nil, err
			}
			t.takeAll("")
		}
		return restart, nil
	case addressSwap, bitFlip, fileMissing:
		if err := c.each(f.Nodes, func(n string) error { c.nodes[n].kill(); return nil }); err != nil {
			return nil, err
		}
		if err := t.harm(f); err != nil {
			return nil, err
		}
		return nothing, c.each(f.Nodes, func(n string) error { return c.startNode(ctx, n) })
	case diskLost:
		return t.loseDisk(ctx, f)
	case nodePause, quorumPause:
		for _, n := range f.Nodes {
			c.nodes[n].process().Pause()
		}
		return func() error {
			for _, n := range f.Nodes {
				c.nodes[n].process().Resume()
			}
			return nil
		}, nil
	case nodeCut:
		net.set(hosts[0], cut)
		return func() error { net.set(hosts[0], fabric.Conditions{}); return nil }, nil
	case nodeDeaf, nodeMute:
		err := net.cut(ctx, hosts[0], f.Kind == nodeDeaf, f.Kind == nodeMute)
		return func() error { return net.cut(ctx, hosts[0], false, false) }, err
	case roughNetwork:
		net.set(nil, f.Rough)
		return func() error { net.set(nil, fabric.Conditions{}); return nil }, nil
	case duel, flapping, storm:
		net.set(nil, f.Rough)
		if f.Kind == storm {
			c.nodes[f.Nodes[0]].kill()
		}
		return func() error {
			net.set(nil, fabric.Conditions{})
			if f.Kind == storm {
				return c.startNode(ctx, f.Nodes[0])
			}
			return nil
		}, t.steps(ctx, f)
	case storeCut:
		net.set(net.Host("store"), cut)
		return func() error { net.set(net.Host("store"), fabric.Conditions{}); return nil }, nil
	case clientCut:
		h := net.Host(f.Client)
		net.set(h, cut)
		return func() error { net.set(h, fabric.Conditions{}); return nil }, t.afterClient(ctx, f.Client)
	case clientPause:
		p := c.clients[f.Client].process()
		p.Pause()
		return func() error { p.Resume(); return nil }, t.afterClient(ctx, f.Client)
	case clientKill:
		c.clients[f.Client].kill()
		return func() error {
			if err := c.startClient(ctx, f.Client); err != nil {
				return err
			}
			return t.readAll(ctx, f.Client)
		}, t.afterClient(ctx, f.Client)
	case renewal:
		return nothing, t.renewFor(ctx, f.For)
	case caRotation:
		return nothing, t.rotateCA(ctx)
	case takeover:
		t.takeAll("")
		return nothing, nil
	case wipeAdopt, wipeReplace, wipePause:
		return nothing, t.wipe(ctx, f)
	case diskFull:
		n := c.nodes[f.Nodes[0]]
		if err := n.fill(); err != nil {
			return nil, err
		}
		return func() error {
			if err := n.free(); err != nil {
				return err
			}
			return t.bulk(ctx, false)
		}, t.bulk(ctx, true)
	case clockJump:
		n := c.nodes[f.Nodes[0]]
		if err := n.process().clock.set(f.Jump); err != nil {
			return nil, fmt.Errorf("move the clock of %s: %w", f.Nodes[0], err)
		}
		return func() error { return n.process().clock.set(0) }, nil
	}
	return nil, fmt.Errorf("no such fault: %s", f.Kind)
}

// harm damages the data of stopped nodes.
func (t *trial) harm(f fault) error {
	var dirs []string
	for _, n := range f.Nodes {
		dirs = append(dirs, t.cluster.nodes[n].dir)
	}
	switch f.Kind {
	case addressSwap:
		a, b := t.cluster.nodes[f.Nodes[0]], t.cluster.nodes[f.Nodes[1]]
		a.host, b.host = b.host, a.host
		return nil
	case bitFlip:
		t.damages(f.Nodes)
		return flipBits(rand.New(rand.NewPCG(t.plan.Seed, uint64(f.At))), dirs)
	}
	t.damages(f.Nodes)
	return removeNewest(dirs[0])
}

// loseDisk restarts a node without one of its disks, and has the logs taken over. The result brings
// the disk back, with promises that are outdated by then. Half of the time, an empty disk stands in
// meanwhile. Otherwise the lost one is unreadable, and its shard goes on on the other.
func (t *trial) loseDisk(ctx context.Context, f fault) (undo func() error, err error) {
	name, r := f.Nodes[0], rand.New(rand.NewPCG(t.plan.Seed, uint64(f.At)))
	n := t.cluster.nodes[name]
	disk, away := filepath.Join(n.dir, diskNames[r.IntN(len(diskNames))]), n.dir+"-away"
	n.kill()
	t.damages(f.Nodes)
	if err = errors.Join(os.Rename(disk, away), os.Mkdir(disk, 0o755)); err == nil && r.IntN(2) == 0 {
		err = os.WriteFile(filepath.Join(disk, "node.json"), nil, 0o644)
	}
	if err == nil {
		err = t.cluster.startNode(ctx, name)
	}
	if err != nil {
		return nil, err
	}
	t.takeAll("")
	return func() error {
		n.kill()
		if err := errors.Join(os.RemoveAll(disk), os.Rename(away, disk)); err != nil {
			return err
		}
		return t.cluster.startNode(ctx, name)
	}, nil
}

// steps executes the steps of a fault.
func (t *trial) steps(ctx context.Context, f fault) error {
	began := time.Now()
	for _, s := range f.Steps {
		if err := t.wait(ctx, time.Until(began.Add(s.After))); err != nil {
			return err
		}
		switch {
		case s.Both:
			for _, l := range t.active {
				for _, client := range clients {
					t.later(client, command{Do: "write", Log: l.Name})
				}
			}
		case s.Take:
			t.takeAll("")
		default:
			cond := f.Rough
			cond.Cut = s.Cut
			t.cluster.net.Set(t.cluster.net.Host(s.From), t.cluster.net.Host(s.To), cond)
		}
	}
	return nil
}

func nothing() error { return nil }

// afterClient makes the other host take over the logs of a failed client.
func (t *trial) afterClient(ctx context.Context, client string) error {
	if err := t.wait(ctx, takeoverAfter); err != nil {
		return err
	}
	t.takeAll(client)
	return nil
}

// takeAll moves the logs of one client, or all logs, to the other client. It does not wait for the
// opens.
func (t *trial) takeAll(from string) {
	for _, l := range t.active {
		if from != "" && l.owner != from {
			continue
		}
		old := l.owner
		l.owner = other(old)
		// Do not wait for a reply, because the previous owner may be paused or dead.
		t.later(l.owner, command{Do: "write", Log: l.Name})
		t.later(old, command{Do: "yield", Log: l.Name})
	}
}

func other(client string) string {
	if client == clients[0] {
		return clients[1]
	}
	return clients[0]
}

// later sends a command and ignores the reply.
func (t *trial) later(client string, cmd command) {
	ch := t.cluster.clients[client]
	if ch.process().Exited() {
		return
	}
	ch.send(time.Minute, cmd)
}

// wipe simulates a lost disk by removing a node's directory. Before returning, it makes BtrLog
// restore the logs' redundancy. So at most one disk is lost at a time, which is less than the write
// quorum.
func (t *trial) wipe(ctx context.Context, f fault) error {
	name := f.Nodes[0]
	n := t.cluster.nodes[name]
	n.kill()
	if err := os.RemoveAll(n.dir); err != nil {
		return err
	}
	if f.Kind == wipePause {
		// One of three nodes is empty and one is silent. A takeover must wait and must not trust
		// the empty node.
		paused := t.cluster.nodes[f.Nodes[1]].process()
		paused.Pause()
		defer paused.Resume()
	}
	if f.Kind == wipeReplace {
		if err := t.replace(ctx, name, f.To); err != nil {
			return err
		}
		t.members[slices.Index(t.members, name)] = f.To
	}
	if err := t.cluster.startNode(ctx, name); err != nil {
		return err
	}
	if f.Kind == wipePause {
		t.takeAll("")
		if err := t.wait(ctx, f.For/2); err != nil {
			return err
		}
		t.cluster.nodes[f.Nodes[1]].process().Resume()
	}
	// After a replacement, this concerns only the logs that had the spare already.
	return t.replace(ctx, name, name)
}

// replace has the clients replace a node in all logs. Active logs use their current writer. The
// other logs get a temporary one.
func (t *trial) replace(ctx context.Context, name, to string) error {
	byClient := map[string][]string{}
	for _, l := range t.logs {
		byClient[l.owner] = append(byClient[l.owner], l.Name)
	}
	err := t.cluster.each(clients, func(client string) error {
		if len(byClient[client]) == 0 {
			return nil
		}
		return t.cluster.clients[client].call(ctx, replaceLimit,
			command{Do: "replace", Logs: byClient[client], From: name, To: to})
	})
	if err != nil {
		return fmt.Errorf("replace %s by %s: %w", name, to, err)
	}
	return nil
}

func (t *trial) bulk(ctx context.Context, on bool) error {
	return t.cluster.each(clients, func(client string) error {
		return t.cluster.clients[client].call(ctx, 10*time.Second, command{Do: "bulk", On: on})
	})
}
