package placement

import (
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

func TestAnOlderNodeReplacesNoMemberOfANewerLog(t *testing.T) {
	node := func(name protocol.NodeID, incarnation protocol.Incarnation, reads int) Node {
		return Node{Member: protocol.Member{Node: name, Incarnation: incarnation}, Weight: 1, Reads: reads}
	}
	nodes := []Node{node("drained", 1, 4), node("new", 2, 4), node("old", 3, 3)}
	nodes[0].Condition = Leaving
	current := Layout{Ensemble: protocol.Ensemble{nodes[0].Member}, Qw: 1}
	for log := range protocol.LogID(20) {
		to := Improve(log, Goal{N: 1, Qw: 1}, current, ForLevel(4, nodes))
		if to.Ensemble[0].Node != "new" {
			t.Errorf("log %d moves to %v", log, to.Ensemble.Names())
		}
	}
}
