package survey

import (
	"fmt"
	"slices"

	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// spares finds out what the healer could do if no absent node returned. It asks the placement that
// the healer uses, so that status promises no other move.
func (s *Survey) spares() map[protocol.NodeID]health.Spare {
	var nodes []placement.Node
	absent := map[protocol.NodeID]bool{}
	for i := range s.Nodes {
		r := &s.Nodes[i]
		n := r.Placement()
		switch {
		case r.State == meta.Retired:
		case s.nodeAbsence(r) != "":
			n.Condition = placement.Dead
			absent[r.ID] = true
		case r.State == meta.Draining:
			n.Condition = placement.Leaving
		case r.AtLimit:
			n.Condition = placement.Away
		default:
			n.Condition = placement.Up
		}
		nodes = append(nodes, n)
	}

	spares := map[protocol.NodeID]health.Spare{}
	isAbsent := func(m protocol.Member) bool { return absent[m.Node] }
	judged := map[string]bool{} // many logs share few ensembles
	for _, l := range s.Logs {
		if !slices.ContainsFunc(l.ensemble, isAbsent) {
			continue
		}
		kind := fmt.Sprint(l.ensemble, l.Goal, l.Qw, l.CanOpen)
		if judged[kind] {
			continue
		}
		judged[kind] = true

		current := placement.Layout{Ensemble: l.ensemble, Qw: l.Qw}
		to := placement.Improve(l.id, l.Goal, current, nodes)
		for _, m := range l.ensemble {
			if isAbsent(m) {
				spares[m.Node] = l.addSpare(spares[m.Node], m, to, nodes)
			}
		}
	}
	return spares
}

// addSpare adds what becomes of the log without a member to what is known of that node.
func (l *Log) addSpare(
	spare health.Spare, member protocol.Member, to placement.Layout, nodes []placement.Node,
) health.Spare {
	obstacle := health.NoObstacle
	switch {
	case !l.CanOpen:
		obstacle = health.NoQuorum
	case to.Ensemble.Index(member.Incarnation) >= 0 || len(to.Ensemble) < min(len(l.ensemble), l.Goal.N):
		obstacle = health.NoSpare
	case placement.Check(l.Goal, to.Ensemble, to.Qw, nodes) != nil:
		obstacle = health.WrongPlace
	}
	spare.Takes = spare.Takes || obstacle < health.NoSpare
	for _, m := range to.Ensemble {
		isNew := l.ensemble.Index(m.Incarnation) < 0
		if obstacle < health.NoSpare && isNew && (spare.Replacement == "" || m.Zone == member.Zone) {
			spare.Replacement = string(m.Node)
		}
	}
	if obstacle <= spare.Obstacle {
		return spare
	}

	spare.Obstacle = obstacle
	switch {
	case member.Zone != "" && l.Goal.Survive != protocol.NoProfile:
		spare.Where = "in zone " + member.Zone + ", on a host of its own"
	case member.Zone != "":
		spare.Where = "in zone " + member.Zone
	case l.Goal.Survive != protocol.NoProfile:
		spare.Where = "on a host of its own"
	}
	return spare
}
