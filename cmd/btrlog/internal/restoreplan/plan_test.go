package restoreplan

import (
	"maps"
	"slices"
	"testing"

	"github.com/btrlog/btrlog"
)

func plannerOf(gone []string, running ...btrlog.NodeInfo) *Planner {
	p := &Planner{Gone: gone, Running: map[string]btrlog.NodeInfo{}}
	for _, n := range running {
		n.State = "active"
		p.Running[n.Name] = n
	}
	return p
}

func TestRestoreKeepsZonesAndHostsApart(t *testing.T) {
	survivor := btrlog.NodeInfo{Name: "n1", Incarnation: 1, Zone: "a", Host: "h1"}
	p := plannerOf([]string{"n2", "n3"}, survivor,
		btrlog.NodeInfo{Name: "beside-n1", Incarnation: 4, Zone: "a", Host: "h1"},
		btrlog.NodeInfo{Name: "in-a", Incarnation: 5, Zone: "a", Host: "h5"},
		btrlog.NodeInfo{Name: "in-b", Incarnation: 6, Zone: "b", Host: "h6"})
	members := []btrlog.NodeInfo{
		survivor, {Name: "n2", Incarnation: 2, Zone: "a"}, {Name: "n3", Incarnation: 3, Zone: "b"},
	}
	want := map[string]string{"n2": "in-a", "n3": "in-b"}
	for id := range btrlog.LogID(50) {
		replace, gone, err := p.Plan(btrlog.LogInfo{ID: id, Nodes: members})
		if err != nil || !maps.Equal(replace, want) || !slices.Equal(gone, p.Gone) {
			t.Fatalf("log %v: want %v, got %v with the lost nodes %v, and %v", id, want, replace, gone, err)
		}
	}
}

func TestRestoreSpreadsTheLogs(t *testing.T) {
	var nodes []btrlog.NodeInfo
	for _, name := range []string{"n4", "n5", "n6", "n7", "n8"} {
		nodes = append(nodes, btrlog.NodeInfo{Name: name, Host: name})
	}
	p := plannerOf(nil, nodes...)
	got := map[string]int{}
	for id := range btrlog.LogID(5000) {
		got[p.choose(id, "", nil)]++
	}
	for _, n := range nodes {
		if got[n.Name] < 800 || got[n.Name] > 1200 {
			t.Fatalf("want about 1,000 logs on each node, got %v", got)
		}
	}
}

// The one wait covers only the nodes that were silent before it.
func TestRestoreNoticesANodeThatStopsDuringTheWait(t *testing.T) {
	gone := []string{"n1", "n2"}
	up := plannerOf(gone, btrlog.NodeInfo{Name: "n2", Incarnation: 2})
	down := plannerOf(gone)
	if got := down.StoppedSince(up); got != "n2" {
		t.Errorf("want n2, which has stopped, got %q", got)
	}
	if got := up.StoppedSince(down) + up.StoppedSince(up); got != "" {
		t.Errorf("want no node if none has stopped, got %q", got)
	}
}
