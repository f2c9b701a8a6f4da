package placement

import (
	"fmt"
	"math"
	"math/bits"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

// cluster parses nodes such as "a1 a2:dead b1@host". The first letter is the zone, and "x" is none.
func cluster(text string) (nodes []Node) {
	conditions := map[string]Condition{"away": Away, "leaving": Leaving, "dead": Dead, "gone": Gone}
	for i, word := range strings.Fields(text) {
		word, condition, _ := strings.Cut(word, ":")
		name, host, _ := strings.Cut(word, "@")
		nodes = append(nodes, Node{
			Member: protocol.Member{Node: protocol.NodeID(name), Incarnation: protocol.Incarnation(i + 1),
				Zone: strings.Trim(name[:1], "x")},
			Host: host, Weight: 1, Condition: conditions[condition],
		})
	}
	return nodes
}

func layout(nodes []Node, names string, qw int) (l Layout) {
	for name := range strings.FieldsSeq(names) {
		l.Ensemble = append(l.Ensemble, find(nodes, protocol.NodeID(name)).Member)
	}
	l.Qw = qw
	return l
}

func (l Layout) String() (s string) {
	for _, m := range l.Ensemble {
		s += string(m.Node) + " "
	}
	return fmt.Sprint(s, "/", l.Qw)
}

var (
	node  = GoalOf(protocol.SurviveNode)
	zone  = GoalOf(protocol.SurviveZone)
	six   = GoalOf(protocol.SurviveZoneAndNode)
	cheap = GoalOf(protocol.SurviveZoneAndNodeCheap)
	plain = Goal{N: 3, Qw: 2}
)

func TestChooseSpreadsByWeight(t *testing.T) {
	nodes := cluster("a1 a2 a3 a4 b1 b2 c1")
	nodes[3].Weight = 3
	got := map[protocol.NodeID]int{}
	const logs = 3000
	for id := range protocol.LogID(logs) {
		l, err := Choose(id*0x9e3779b97f4a7c15+1, plain, nodes)
		if err != nil || Check(zone, l.Ensemble, l.Qw, nodes) != nil {
			t.Fatalf("log %v: %v, %v", id, l, err)
		}
		for _, m := range l.Ensemble {
			got[m.Node]++
		}
	}
	for id, want := range map[protocol.NodeID]int{"a1": logs / 6, "a4": logs / 2, "b1": logs / 2, "c1": logs} {
		if n := got[id]; n < want*8/10 || n > want*12/10 {
			t.Errorf("node %s has %d logs, want about %d", id, n, want)
		}
	}
}

func TestCheapProfilesPreferTheWritersZone(t *testing.T) {
	nodes := cluster("a1 a2 a3 b1 b2 b3 c1 c2 c3")
	for i := 3; i < 6; i++ {
		nodes[i].Near = true
	}
	for log := range protocol.LogID(50) {
		one, _ := Choose(log, node, nodes)
		two, _ := Choose(log, cheap, nodes)
		if one.String() != "b1 b2 b3 /2" || strings.Count(two.String(), "b") != 2 ||
			strings.Count(two.String(), "a")%2 != 0 {
			t.Fatalf("log %v: %v and %v", log, one, two)
		}
	}
}

func TestChooseSaysWhatIsMissing(t *testing.T) {
	for _, c := range []struct {
		goal        Goal
		nodes, says string
	}{
		{plain, "a1 a2:leaving b1",
			"3 nodes are needed, 2 are registered and active [a1 b1]; not active: a2 (draining)"},
		{Goal{N: 3, Qw: 2, Zones: 3}, "a1 a2 b1", "3 zones are needed, the active nodes are in 2"},
		{Goal{N: 3, Qw: 2, Zones: 2}, "x1 x2 x3",
			"only 0 of the 3 active nodes have one; without a zone: x1 x2 x3: start nodes with --zone"},
		{zone, "a1 b1 x1", "needs 1 host in each of 3 zones, but the cluster has 1 host in zone a, 1 host in zone b; " +
			"without a zone: x1"},
		{node, "a1@h a2@h a3", "needs 3 hosts, but the cluster has 2 hosts in zone a; nodes that share a host " +
			"with another: a2"},
		{six, "a1 a2 a3 b1 b2 c1", "1 host in zone c"},
	} {
		if _, err := Choose(1, c.goal, cluster(c.nodes)); err == nil || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%v on %s: %v", c.goal, c.nodes, err)
		}
	}
}

func TestImprove(t *testing.T) {
	for _, c := range []struct {
		name        string
		goal        Goal
		nodes, from string
		qw          int
		want        string
	}{
		{"a spare in the same zone", zone, "a1:dead a2 b1 b2 c1", "a1 b1 c1", 2, "a2 b1 c1 /2"},
		{"a dark zone", zone, "a1:dead b1 b2 c1", "a1 b1 c1", 2, "b1 b2 c1 /2"},
		{"no spare", zone, "a1:dead b1 c1", "a1 b1 c1", 2, "a1 b1 c1 /2"},
		{"a spare that is away", zone, "a1:dead a2:away b1 c1", "a1 b1 c1", 2, "a1 b1 c1 /2"},
		{"a drain keeps the promise", zone, "a1:leaving b1 b2 c1", "a1 b1 c1", 2, "a1 b1 c1 /2"},
		{"no zone, no place", zone, "a1:dead b1 c1 x1", "a1 b1 c1", 2, "a1 b1 c1 /2"},
		{"another host", node, "a1:dead a2@h a3 a4@h a5", "a1 a2 a3", 2, "a2 a3 a5 /2"},
		{"the same zone", node, "a1:dead a2 a3 a4 b1 b2 b3", "a1 a2 a3", 2, "a2 a3 a4 /2"},
		{"a member that is away stays", plain, "a1:away b1 c1 c2", "a1 b1 c1", 2, "a1 b1 c1 /2"},
		{"cheap goes on with what is left", cheap, "a1:dead a2:dead b1 b2 b3", "a1 a2 b1 b2", 4, "b1 b2 /2"},
		{"cheap never goes to one", cheap, "a1:dead b1", "a1 b1", 2, "a1 b1 /2"},
		{"cheap grows again", cheap, "a1:dead b1 b2 c1 c2", "b1 b2", 2, "b1 b2 c1 c2 /4"},
		{"grow", six, "a1 a2 b1 b2 c1 c2", "a1 b1 c1", 2, "a1 a2 b1 b2 c1 c2 /4"},
		{"too few to grow", six, "a1:dead a2 b1 c1", "a1 b1 c1", 2, "a2 b1 c1 /2"},
	} {
		nodes := cluster(c.nodes)
		for log := range protocol.LogID(20) {
			if got := Improve(log, c.goal, layout(nodes, c.from, c.qw), nodes).String(); got != c.want {
				t.Errorf("%s: got %s, want %s", c.name, got, c.want)
			}
		}
	}
}

// TestAgainstAllSubsets checks that a goal is met whenever some set of nodes meets it, and that
// Improve then comes to rest.
func TestAgainstAllSubsets(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for round := range 2000 {
		var words []string
		for i := range 2 + r.IntN(8) {
			z := "abcx"[r.IntN(4)]
			words = append(words, fmt.Sprintf("%c%d@%[1]c%[3]d", z, i, r.IntN(4)))
		}
		nodes, log := cluster(strings.Join(words, " ")), protocol.LogID(round)
		g := []Goal{node, zone, six, cheap, {N: 4, Qw: 3, Zones: 3}}[r.IntN(5)]
		possible := false
		for set := uint(0); set < 1<<len(nodes) && !possible; set++ {
			var e protocol.Ensemble
			for rest := set; rest != 0 && bits.OnesCount(set) == g.N; rest &= rest - 1 {
				e = append(e, nodes[bits.TrailingZeros(rest)].Member)
			}
			possible = e != nil && Check(g, e, g.Qw, nodes) == nil
		}
		l, err := Choose(log, g, nodes)
		if possible != (err == nil) || possible && Check(g, l.Ensemble, l.Qw, nodes) != nil {
			t.Fatalf("%v on %v is possible: %t; got %v, %v", g, words, possible, l, err)
		}
		if !possible {
			continue
		}
		for i := range nodes {
			nodes[i].Condition = Condition(max(0, r.IntN(7)-3))
		}
		if next := Improve(log, g, l, nodes); !Improve(log, g, next, nodes).Equal(next) {
			t.Fatalf("%v on %+v: %v, %v, then %v", g, nodes, l, next, Improve(log, g, next, nodes))
		}
	}
}

func TestBalanceOfZipfSizedLogs(t *testing.T) {
	for _, c := range []struct {
		goal          Goal
		before, added string
	}{
		{plain, "x1 x2 x3", "x4 x5 x6"},
		{zone, "a1 b1 c1", "a2 b2 c2 a3 b3 c3"},
		{six, "a1 a2 b1 b2 c1 c2", "a3 b3 c3"},
	} {
		nodes := cluster(c.before + " " + c.added)
		logs := make([]Log, 1000)
		for i := range logs {
			l, _ := Choose(protocol.LogID(i), c.goal, nodes[:len(strings.Fields(c.before))])
			logs[i] = Log{c.goal, l, 1 / math.Pow(float64(i+1), 1.1)}
		}
		after := Balance(logs, nodes)
		if _, ratio := Loads(after, nodes); ratio > 1.2 {
			t.Errorf("%v: the busiest node has %.2f times the mean", c.goal, ratio)
		}
		for _, l := range after {
			if err := Check(c.goal, l.Ensemble, l.Qw, nodes); err != nil {
				t.Fatal(err)
			}
		}
		if !slices.EqualFunc(Balance(after, nodes), after, func(a, b Log) bool { return a.Equal(b.Layout) }) {
			t.Errorf("%v: a second rebalance moves logs again", c.goal)
		}
	}
}

// Release 0.1.0 counts the nodes without a zone as one zone, and its logs must open.
func TestLogsOnNodesWithoutZones(t *testing.T) {
	for zones, text := range map[int]string{1: "x1 x2 x3 x4", 2: "a1 x1 x2 x3", 3: "a1 b1 x1 x2"} {
		g, nodes := Goal{N: 3, Qw: 2, Zones: zones}, cluster(text)
		for log := range protocol.LogID(20) {
			l, err := ChooseFirst(log, g, nodes)
			spanned := map[string]bool{}
			for _, m := range l.Ensemble {
				spanned[m.Zone] = true
			}
			if err != nil || len(l.Ensemble) != 3 || len(spanned) != zones || !spanned[""] {
				t.Fatalf("%d zones on %s: %v, %v", zones, text, l, err)
			}
		}
		if err := Possible(g, nodes); (err == nil) != (zones == 1) {
			t.Errorf("a new log with %d zones on %s: %v", zones, text, err)
		}
	}
	if l, err := ChooseFirst(1, Goal{N: 3, Qw: 2, Zones: 2}, cluster("x1 x2 x3")); err == nil {
		t.Errorf("two zones on none: %v", l)
	}
	nodes := cluster("x1:dead x2 x3 x4")
	l := Improve(1, Goal{N: 3, Qw: 2, Zones: 1}, layout(nodes, "x1 x2 x3", 2), nodes)
	if !l.Equal(layout(nodes, "x2 x3 x4", 2)) {
		t.Errorf("a dead node is replaced by %v", l)
	}
}
