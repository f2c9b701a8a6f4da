package placement

import (
	"slices"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

func TestNoHostGetsAWriteQuorum(t *testing.T) {
	on := func(name protocol.NodeID, inc protocol.Incarnation, zone, host string) Node {
		return Node{Member: protocol.Member{Node: name, Incarnation: inc, Zone: zone}, Host: host, Weight: 1}
	}
	goal := Goal{N: 3, Qw: 2}
	// The zones alone would favour a and b together.
	nodes := []Node{on("a", 1, "x", "h1"), on("b", 2, "y", "h1"), on("c", 3, "z", "h2"), on("d", 4, "z", "h3")}
	for log := protocol.LogID(1); log <= 50; log++ {
		first, err := Choose(log, goal, nodes)
		if err != nil || Crowd(first, nodes) != nil {
			t.Fatalf("log %d is placed on %v: %v", log, first, err)
		}
		for _, condition := range []Condition{Leaving, Dead} {
			after := slices.Clone(nodes)
			after[3].Condition = condition
			if next := Improve(log, goal, first, after); !next.Equal(first) {
				t.Fatalf("log %d moves from %v to %v", log, first, next)
			}
		}
	}
}
