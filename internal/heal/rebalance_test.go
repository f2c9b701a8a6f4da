package heal

import (
	"slices"
	"testing"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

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
