package placement

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

// spreadOver returns nodes that are dealt to the zones in turn.
func spreadOver(zones string, count int) []Node {
	var words []string
	for i := range count {
		words = append(words, fmt.Sprintf("%c%d", zones[i%len(zones)], i))
	}
	return cluster(strings.Join(words, " "))
}

func TestNewLogsShareFewEnsembles(t *testing.T) {
	for _, c := range []struct {
		goal                  Goal
		zones                 string
		nodes                 int
		ensembles, neighbours int // at most
	}{
		{goal: plain, zones: "x", nodes: 10, ensembles: 30, neighbours: 9},
		{goal: plain, zones: "x", nodes: 100, ensembles: 300, neighbours: 10},
		{goal: zone, zones: "abc", nodes: 60, ensembles: 60, neighbours: 6},
		{goal: zone, zones: "abc", nodes: 100, ensembles: 300, neighbours: 12},
		{goal: six, zones: "abc", nodes: 60, ensembles: 60, neighbours: 26},
		{goal: plain, zones: "abcdefghijklmnopqrst", nodes: 100, ensembles: 300, neighbours: 12},
	} {
		nodes := spreadOver(c.zones, c.nodes)
		ensembles := map[string]bool{}
		held := map[protocol.NodeID]int{}
		neighbours := map[protocol.NodeID]map[protocol.NodeID]bool{}
		logs := 40 * c.nodes
		for log := range protocol.LogID(logs) {
			l := Layout{Ensemble: arrange(log+1, c.goal, c.goal.N, nil, nodes), Qw: c.goal.Qw}
			if err := Check(c.goal, l.Ensemble, l.Qw, nodes); err != nil {
				t.Fatal(err)
			}
			ensembles[l.String()] = true
			for _, m := range l.Ensemble {
				held[m.Node]++
				if neighbours[m.Node] == nil {
					neighbours[m.Node] = map[protocol.NodeID]bool{}
				}
				for _, other := range l.Ensemble {
					neighbours[m.Node][other.Node] = true
				}
			}
		}
		what := fmt.Sprintf("%v on %d nodes in %d zones", c.goal, c.nodes, len(c.zones))
		if len(ensembles) > c.ensembles {
			t.Errorf("%s: %d ensembles, want at most %d", what, len(ensembles), c.ensembles)
		}
		mean := logs * c.goal.N / c.nodes
		for _, n := range nodes {
			if got := len(neighbours[n.Node]) - 1; got > c.neighbours {
				t.Errorf("%s: node %s has %d neighbours, want at most %d", what, n.Node, got, c.neighbours)
			}
			if got := held[n.Node]; got < mean*2/3 || got > mean*4/3 {
				t.Errorf("%s: node %s has %d logs, and the mean is %d", what, n.Node, got, mean)
			}
		}
	}
}

func TestReplacementsAreSpreadButNear(t *testing.T) {
	nodes := spreadOver("abc", 99)
	failed := slices.Clone(nodes)
	failed[0].Condition = Dead
	replacements := map[protocol.NodeID]int{}
	moved := 0
	for log := range protocol.LogID(6000) {
		before := Layout{Ensemble: arrange(log+1, zone, zone.N, nil, nodes), Qw: zone.Qw}
		if before.Ensemble.Index(nodes[0].Incarnation) < 0 {
			continue
		}
		moved++
		for _, m := range Improve(log+1, zone, before, failed).Ensemble {
			if before.Ensemble.Index(m.Incarnation) < 0 {
				replacements[m.Node]++
			}
		}
	}
	if len(replacements) < reach-1 || len(replacements) > strides*reach {
		t.Errorf("%d nodes take the logs of one: %v", len(replacements), replacements)
	}
	for id, n := range replacements {
		if n > moved/4 {
			t.Errorf("node %s takes %d of %d logs", id, n, moved)
		}
	}
}

func TestBesideIsMutual(t *testing.T) {
	nodes := spreadOver("abc", 20)
	for _, n := range nodes {
		beside := Beside(n.Node, 2, nodes)
		if len(beside) != 4 {
			t.Fatalf("beside %s: %v", n.Node, beside)
		}
		for _, other := range beside {
			if !slices.Contains(Beside(other, 2, nodes), n.Node) {
				t.Errorf("%s is beside %s, but not the reverse", other, n.Node)
			}
		}
	}
}
