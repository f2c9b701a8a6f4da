package health

import (
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/cluster/protection"
)

func TestTheStoreFindingHasTheCauseTheEffectAndTheNextStep(t *testing.T) {
	why := "operation error S3:\n" + strings.Repeat("ü ", 400) + "connect: connection refused"
	for _, appends := range []int{1, protection.Gone} {
		a := Assess(&Cluster{Nodes: []Node{{Name: "n1", Store: Store{Fault: StoreDown, Why: why}}},
			Logs: []Log{{Name: "orders", Result: &protection.Result{Appends: protection.Margin{Nodes: appends}}}}})
		var text string
		for _, f := range a.Findings {
			if f.Kind == StoreFailing {
				text = f.Text + " " + a.StoreDetails()
				if len(f.Text) > 140 {
					t.Errorf("the instruction is long: %s", f.Text)
				}
			}
		}
		if !strings.Contains(text, "operation error S3: ü") || !strings.Contains(text, "connection refused.") ||
			!strings.Contains(text, "do not restart nodes") || len([]rune(a.Store.Why)) > 300 ||
			strings.Contains(text, "Open writers continue") != (appends > 0) {
			t.Errorf("with a margin of %d: %s", appends, text)
		}
	}
}

func TestNodesAtTheirLimitAreNamed(t *testing.T) {
	c := Cluster{Nodes: []Node{{Name: "n1", AtLimit: true}, {Name: "n2"}, {Name: "n3", AtLimit: true}}}
	const want = "Nodes n1, n3 have reached --max-logs, so no new log goes there."
	if got := Assess(&c).Headline(); got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestADarkZoneIsNamed(t *testing.T) {
	const silent = "does not answer"
	for want, absent := range map[string][5]string{
		"Node n1 does not answer.":                                         {silent},
		"Node n5 does not answer.":                                         {4: silent},
		"Nodes n1, n2 do not answer. Zone a has no working node.":          {silent, silent},
		"Node n2 does not answer. Zone a has no working node.":             {"has failed", silent},
		"Nodes n1, n2, n3 do not answer. Zones a, b have no working node.": {silent, silent, silent},
	} {
		var c Cluster
		for i, zone := range []string{"a", "a", "b", "c", ""} {
			c.Nodes = append(c.Nodes, Node{Name: "n" + string(rune('1'+i)), Zone: zone, Absent: absent[i]})
		}
		if got := Assess(&c).Headline(); !strings.HasPrefix(got, want+" Bring ") {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

func TestALostArchiveIsNoMargin(t *testing.T) {
	c := Cluster{Nodes: []Node{{Name: "n1"}}, Logs: []Log{{Name: "orders", Result: &protection.Result{Archived: true}}}}
	if got := Assess(&c).Margins; !strings.Contains(got, "are archived") {
		t.Fatalf("with a whole archive: %q", got)
	}
	c.Nodes[0].Missing = []string{"the archive of log orders at LSN 1"}
	if got := Assess(&c).Margins; got != "" {
		t.Errorf("with a lost archive: %q", got)
	}
}

func TestAFrailLogAmongSoundOnesIsNamed(t *testing.T) {
	one, none := protection.Margin{Nodes: 1}, protection.Margin{}
	for _, test := range []struct {
		data, appends     protection.Margin
		headline, margins string
	}{
		{one, one, "Nothing is at risk.", "All 56 logs can lose 1 node without losing data, and 1 node without"},
		{none, none, "1 of 56 logs would lose data with one node: odd.",
			"The weakest of 56 logs (odd) can lose no node without losing data, and no node without"},
		{one, none, "Nothing is at risk.",
			"The weakest of 56 logs (odd) can lose 1 node without losing data, and no node without"},
	} {
		log := func(name string, data, appends protection.Margin) Log {
			r := protection.Result{CanOpen: true, Archived: true, Data: one, Guaranteed: data, Appends: appends}
			return Log{Name: name, Result: &r}
		}
		logs := append(slices.Repeat([]Log{log("sound", one, one)}, 55), log("odd", test.data, test.appends))
		a := Assess(&Cluster{Logs: logs})
		if a.Headline() != test.headline || !strings.HasPrefix(a.Margins, test.margins) ||
			len(a.Worst) != len(a.Findings) {
			t.Errorf("%s %s The worst logs: %v\nwant %s %s", a.Headline(), a.Margins, a.Worst, test.headline,
				test.margins)
		}
	}
}
