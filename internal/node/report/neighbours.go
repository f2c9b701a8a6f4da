package report

import (
	"context"
	"slices"

	"github.com/btrlog/btrlog/internal/archive/collect"
	"github.com/btrlog/btrlog/internal/cluster/survey"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Neighbours returns the other members of this node's logs, as of the shards' latest samples.
func (rep *Reporter) Neighbours() []protocol.Incarnation {
	var all []protocol.Incarnation
	for _, t := range rep.shards {
		sample := t.metrics.last.Load()
		if sample == nil {
			continue
		}
		for k := range sample.exposures {
			all = append(all, k.peers[:]...)
		}
	}
	own := rep.host.Snapshot(Vitals).Incarnation
	all = slices.DeleteFunc(all, func(inc protocol.Incarnation) bool { return inc == 0 || inc == own })
	slices.Sort(all)
	return slices.Compact(all)
}

// WithoutUnmoved asks the other members of the logs, and removes those that cannot have moved.
func (rep *Reporter) WithoutUnmoved(ctx context.Context, logs []collect.Known) []collect.Known {
	v := rep.host.Snapshot(Watch)
	members := map[protocol.Incarnation]bool{}
	for i := range logs {
		for _, inc := range logs[i].Peers {
			members[inc] = true
		}
	}
	nodes := []meta.NodeRecord{{ID: rep.cfg.ID, Incarnation: v.Incarnation}}
	for _, p := range v.Peers {
		if members[p.Incarnation] {
			nodes = append(nodes, p.NodeRecord)
		}
	}
	answers, _ := rep.ask(ctx, nodes, rep.callLiving, v.Incarnation) // a missing answer removes fewer logs
	byDisk := map[protocol.Incarnation]*survey.Answer{}
	for _, n := range nodes {
		byDisk[n.Incarnation] = answers[n.ID]
	}
	return slices.DeleteFunc(logs, func(l collect.Known) bool { return unmoved(&l, byDisk) })
}

// unmoved reports whether a write quorum of a log's members, and all that answer, have promised no
// epoch after the one that this node knows. A move needs the promises of a read quorum, and those
// two quorums overlap.
func unmoved(l *collect.Known, answers map[protocol.Incarnation]*survey.Answer) bool {
	agreeing, quorum := 0, 1
	for _, member := range l.Peers {
		a := answers[member]
		if a == nil {
			continue
		}
		c := a.Logs[l.ID]
		if c.Activated != l.Activated || c.Promised != l.Activated || c.Unsure || c.Qw == 0 {
			return false
		}
		agreeing++
		quorum = c.Qw
	}
	return agreeing >= quorum
}
