package explore

import (
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

// TestExploreSmallWorlds exhausts several worlds. Each must have takeovers, commits and no
// violation.
func TestExploreSmallWorlds(t *testing.T) {
	worlds := []Options{
		{Nodes: 3, Qw: 2, Writers: 2, Records: 1},
		{Nodes: 2, Qw: 2, Writers: 2, Records: 1, Crashes: 1, Wipes: 1},
		{Nodes: 3, Qw: 2, Writers: 2, Records: 1, Opened: true, Reopens: 1},
		{Nodes: 2, Qw: 2, Writers: 2, Records: 2, Flights: 1},           // the second record is held
		{Nodes: 3, Qw: 2, Writers: 2, Records: 1, Crashes: 1, Wipes: 1}, // the default of btrlog sim explore
		{Nodes: 3, Qw: 2, Writers: 2, Records: 1, Tails: true},
		{Nodes: 3, Qw: 2, Writers: 2, Records: 1, Opened: true, Forwarder: true},
		{Nodes: 1, Qw: 1, Writers: 3, Records: 1, Opened: true, Reopens: 1, Maintains: 1},
	}
	for _, o := range worlds {
		f := Run(o)
		t.Log(f.Text(o))
		if !f.Exhausted || f.Rule != "" {
			t.Errorf("exhausted %v, %s: %s", f.Exhausted, f.Rule, f.Message)
		}
		if f.Takeovers == 0 || f.Commits == 0 {
			t.Errorf("%d takeovers, %d commits", f.Takeovers, f.Commits)
		}
	}
}

// TestExploreSymmetry checks that the symmetry reduction finds as many states as a full search
// finds when node names are ignored.
func TestExploreSymmetry(t *testing.T) {
	o := Options{Nodes: 3, Qw: 2, Writers: 2, Records: 0, Wipes: 1}
	with := Run(o)
	o.NoSymmetry = true
	o.classes = &fingerprintSet{}
	without := Run(o)
	t.Logf("%d states, %d up to names; %d found with the reduction", without.States, o.classes.n, with.States)
	if !with.Exhausted || !without.Exhausted {
		t.Fatal("not exhausted")
	}
	if o.classes.n != with.States {
		t.Errorf("%d states up to the names of nodes, the reduction finds %d", o.classes.n, with.States)
	}
	if with.States >= without.States {
		t.Errorf("%d states with the reduction, %d without", with.States, without.States)
	}
}

// TestRenamings: a renaming keeps generations and mixes nothing up.
func TestRenamings(t *testing.T) {
	if n := len(renamings(3, true)); n != 6 {
		t.Fatalf("%d renamings of 3 nodes", n)
	}
	r := renamings(3, true)[1]
	seen := map[protocol.Incarnation]bool{}
	for slot := range 3 {
		for generation := range 2 {
			inc := r.inc(incOf(slot, generation))
			if _, g := slotOf(inc); g != generation || seen[inc] {
				t.Fatalf("%v is renamed to %v", incOf(slot, generation), inc)
			}
			seen[inc] = true
		}
	}
}
