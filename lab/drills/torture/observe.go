//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cluster/heal"
)

// healLimit is how long the healer may take to move all logs that a fault concerns.
const healLimit = 90 * time.Second

// await polls a condition until it returns nil. After the limit, it returns the condition's error.
func (t *trial) await(ctx context.Context, limit time.Duration, condition func() error) error {
	for began := time.Now(); ; {
		err := condition()
		if err == nil {
			return nil
		}
		if time.Since(began) >= limit {
			return fmt.Errorf("after %v: %w", limit, err)
		}
		if err := t.wait(ctx, 250*time.Millisecond); err != nil {
			return err
		}
	}
}

// nodesOf returns the nodes that a log's metadata names.
func (t *trial) nodesOf(ctx context.Context, log string) (names []string, err error) {
	info, err := t.cluster.catalog.Info(ctx, log)
	for _, n := range info.Nodes {
		names = append(names, n.Name)
	}
	return names, err
}

// emptied waits until none of the logs is on any of the nodes.
func (t *trial) emptied(ctx context.Context, logs []*activeLog, nodes []string, limit time.Duration) error {
	return t.await(ctx, limit, func() error {
		for _, l := range logs {
			on, err := t.nodesOf(ctx, l.Name)
			if err != nil {
				return err
			}
			if slices.ContainsFunc(on, func(n string) bool { return slices.Contains(nodes, n) }) {
				return fmt.Errorf("%s is on %v, and has not left %v", l.Name, on, nodes)
			}
		}
		return nil
	})
}

// atProfiles waits until every node takes logs, and every log is at its profile.
func (t *trial) atProfiles(ctx context.Context) error {
	return t.await(ctx, healLimit, func() error {
		nodes, err := t.cluster.catalog.Nodes(ctx)
		if err != nil {
			return err
		}
		for _, n := range nodes {
			if n.Failed || n.State != "active" {
				return fmt.Errorf("node %s is not back in service: state %s, failed %v", n.Name, n.State, n.Failed)
			}
		}
		for _, l := range t.logs {
			info, err := t.cluster.catalog.Info(ctx, l.Name)
			if err == nil {
				err = checkProfile(&info, l.wanted)
			}
			if err != nil {
				return fmt.Errorf("%s is not back at its profile %q: %w", l.Name, l.wanted, err)
			}
		}
		return nil
	})
}

// shapes repeats what the profiles promise, so that the check does not rely on package placement.
var shapes = map[btrlog.Profile]struct{ nodes, quorum, perZone int }{
	"":                             {3, 2, 3},
	btrlog.SurviveNode:             {3, 2, 3},
	btrlog.SurviveZone:             {3, 2, 1},
	btrlog.SurviveZoneAndNode:      {6, 4, 2},
	btrlog.SurviveZoneAndNodeCheap: {4, 4, 2},
}

// checkProfile returns an error unless a log has the nodes and the quorum that a profile needs.
func checkProfile(info *btrlog.LogInfo, p btrlog.Profile) error {
	want, inZone := shapes[p], map[string]int{}
	switch {
	case info.Resizing != nil:
		return errors.New("its resize is not complete")
	case info.Options.Survive != p:
		return fmt.Errorf("it has the profile %q", info.Options.Survive)
	case len(info.Nodes) != want.nodes || info.Options.WriteQuorum != want.quorum:
		return fmt.Errorf("it has %d nodes and a write quorum of %d", len(info.Nodes), info.Options.WriteQuorum)
	}
	for _, n := range info.Nodes {
		if n.Replaced {
			return fmt.Errorf("it still names the former disk of %s", n.Name)
		}
		if inZone[zoneOf(n.Name)]++; inZone[zoneOf(n.Name)] > want.perZone {
			return fmt.Errorf("it has too many nodes in zone %s", zoneOf(n.Name))
		}
	}
	return nil
}

// healStatus asks a node about the healer.
func (t *trial) healStatus(ctx context.Context, name string) (s heal.Status, err error) {
	body, err := t.cluster.nodes[name].get(ctx, t.cluster.authority, heal.StatusPath)
	if err == nil {
		err = json.Unmarshal(body, &s)
	}
	return s, err
}

// leader waits until a node other than the given one says that it leads the healing.
func (t *trial) leader(ctx context.Context, not string) (leader string, err error) {
	err = t.await(ctx, healLimit, func() error {
		for _, name := range allNodes {
			if s, err := t.healStatus(ctx, name); err == nil && name != not && string(s.Leader) == name {
				leader = name
				return nil
			}
		}
		return errors.New("no node leads the healing")
	})
	return leader, err
}

// activity counts what a long run must have exercised. The counts are lower bounds, because a
// process that is killed takes its latest counts with it.
type activity struct {
	ByWriters     uint64 `json:"moves_by_writers"`
	ByMaintenance uint64 `json:"moves_by_maintenance"`
	Forwarded     uint64 `json:"forwarded_packets"` // that a node accepted from a forwarder
	Handovers     uint64 `json:"handovers_between_shards"`
	AtProfile     int    `json:"logs_at_their_profile_in_the_end"`
}

// tally keeps the latest counts of each term of the healer and each node process.
type tally struct {
	mu        sync.Mutex
	terms     map[string]heal.Status
	forwarded map[*child]uint64
	handovers map[*child]uint64
	atProfile int
}

// observe collects the counts of all nodes that reply.
func (t *trial) observe(ctx context.Context) {
	_ = t.cluster.each(allNodes, func(name string) error { // a long run fails if no count ever arrives
		n := t.cluster.nodes[name]
		s, _ := t.healStatus(ctx, name)
		text, _ := n.get(ctx, t.cluster.authority, "/metrics")
		t.tally.add(s, n.process(), string(text))
		return nil
	})
}

func (y *tally) add(s heal.Status, p *child, metrics string) {
	y.mu.Lock()
	defer y.mu.Unlock()
	if y.terms == nil {
		y.terms, y.forwarded, y.handovers = map[string]heal.Status{}, map[*child]uint64{}, map[*child]uint64{}
	}
	if s.Moves > y.terms[s.Term].Moves {
		y.terms[s.Term] = s
	}
	y.forwarded[p] = max(y.forwarded[p], counter(metrics, "btrlog_node_forwarded_received_total"))
	y.handovers[p] = max(y.handovers[p], counter(metrics, `btrlog_node_handovers_total{outcome="done"}`))
}

func (y *tally) sum() activity {
	a := activity{AtProfile: y.atProfile}
	for s := range maps.Values(y.terms) {
		a.ByWriters, a.ByMaintenance = a.ByWriters+s.ByWriters, a.ByMaintenance+s.Moves-s.ByWriters
	}
	for p, n := range y.forwarded {
		a.Forwarded, a.Handovers = a.Forwarded+n, a.Handovers+y.handovers[p]
	}
	return a
}

// counter returns the value of a series, or 0 if the text lacks it.
func counter(text, name string) uint64 {
	for line := range strings.Lines(text) {
		if value, ok := strings.CutPrefix(line, name+" "); ok {
			n, _ := strconv.ParseFloat(strings.TrimSpace(value), 64) // 0 after an error
			return uint64(n)
		}
	}
	return 0
}
