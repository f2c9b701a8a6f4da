package heal

import (
	"errors"
	"slices"
	"testing"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

func TestPlannedMovesAreDropped(t *testing.T) {
	l := &leader{tasks: map[string]*task{}}
	for i, id := range []protocol.NodeID{"old", "new", "silent"} {
		p := Peer{Answers: i < 2}
		p.NodeRecord = meta.NodeRecord{ID: id, Incarnation: protocol.Incarnation(i + 1), Zone: "a", State: meta.Active}
		l.peers, l.nodes = append(l.peers, p), append(l.nodes, describe(p))
	}
	on := func(i int) placement.Layout {
		return placement.Layout{Ensemble: protocol.Ensemble{l.nodes[i].Member}, Qw: 1}
	}
	s := logState{goal: placement.Goal{N: 1, Qw: 1, Zones: 1}, Layout: on(0)}
	if l.reconsider(&task{logState: s, planned: &plannedMove{on(0), on(2)}}); l.dropped != 1 {
		t.Errorf("a move to a silent node counts as %d dropped moves", l.dropped)
	}
	failing := &task{logState: s, planned: &plannedMove{on(0), on(1)}}
	for i := 1; i <= maxPlannedFailures; i++ {
		if l.finish(failing, errors.New("no")); (l.dropped == 2) != (i == maxPlannedFailures) {
			t.Errorf("%d moves are dropped after %d failures", l.dropped, i)
		}
	}
}

func TestReplansAreBounded(t *testing.T) {
	for replans, want := range map[int]bool{maxReplans: true, maxReplans + 1: false} {
		l := &leader{}
		l.inherit(&meta.LeaseRecord{Rebalancing: true, Replans: replans})
		if l.replanning != want || (l.cutShort == "") != want {
			t.Errorf("successor %d: replanning is %v, and the reason is %q", replans, l.replanning, l.cutShort)
		}
	}
}

func TestFullNodesGiveLogsAndTakeNone(t *testing.T) {
	l := &leader{}
	for i, id := range []protocol.NodeID{"full1", "full2", "full3", "new1", "new2"} {
		p := Peer{Answers: true, Full: i < 3}
		p.NodeRecord = meta.NodeRecord{ID: id, Incarnation: protocol.Incarnation(i + 1), Zone: "a", State: meta.Active}
		l.peers, l.nodes = append(l.peers, p), append(l.nodes, describe(p))
	}
	from := placement.Layout{Ensemble: protocol.Ensemble{l.nodes[0].Member, l.nodes[1].Member}, Qw: 2}
	logs := slices.Repeat([]placement.Log{{Goal: placement.Goal{N: 2, Qw: 2, Zones: 1}, Layout: from, Load: 1}}, 10)
	held := map[protocol.NodeID]int{}
	for _, log := range placement.Balance(logs, l.balanceable()) {
		if !l.possible(&plannedMove{from, log.Layout}) {
			t.Errorf("the leader would drop the move to %v", log.Ensemble.Names())
		}
		for _, m := range log.Ensemble {
			held[m.Node]++
		}
	}
	if held["full1"] > 6 || held["full2"] > 6 || held["full3"] > 0 {
		t.Errorf("the nodes hold %v", held)
	}
	onto := placement.Layout{Ensemble: protocol.Ensemble{l.nodes[0].Member, l.nodes[2].Member}, Qw: 2}
	if l.possible(&plannedMove{from, onto}) {
		t.Error("the leader would move a log onto a node that has become full")
	}
}
