package clustercmd

import (
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/cli/admin"
	"github.com/btrlog/btrlog/internal/node"
)

// A cluster may be finalized when all its nodes know the level. Nodes that do not, or do not say,
// are named.
func TestFinalizeNamesNodes(t *testing.T) {
	outcomeError := func(name, version string, newest, level release.Level) *admin.NodeReport {
		r := &admin.NodeReport{Name: name, State: "active", Answers: true}
		r.SetVersion(&node.Identity{Version: version, NewestLevel: newest, Level: level})
		return r
	}
	fresh, first := outcomeError("n1", "0.9.0", 4, 3), outcomeError("n2", "0.8.0", 2, 2)
	silent, retired := &admin.NodeReport{Name: "n3", State: "active"}, &admin.NodeReport{Name: "n4", State: "retired"}
	for _, c := range []struct {
		nodes []*admin.NodeReport
		skip  bool
		want  []string // nil: it may be finalized
	}{
		{nodes: []*admin.NodeReport{fresh, retired}},
		{nodes: []*admin.NodeReport{fresh, silent}, want: []string{"no answer from n3"}},
		{nodes: []*admin.NodeReport{fresh, silent}, skip: true},
		{nodes: []*admin.NodeReport{fresh, first, silent}, want: []string{"too old for format level 4: n2 (0.8.0)"}},
		{nodes: []*admin.NodeReport{fresh, first}, skip: true, want: []string{"n2 (0.8.0)"}},
	} {
		rep := &admin.Report{Nodes: c.nodes}
		err := allKnow(rep, 4, c.skip)
		if (err == nil) != (c.want == nil) {
			t.Errorf("%d nodes, skip %v: %v, want %q", len(c.nodes), c.skip, err, c.want)
			continue
		}
		for _, part := range c.want {
			if !strings.Contains(err.Error(), part) {
				t.Errorf("%v lacks %q", err, part)
			}
		}
	}

	// A node that was cut off when the level was raised is unhealthy.
	rep := &admin.Report{Nodes: []*admin.NodeReport{fresh, first, silent}}
	rep.CompareLevels()
	if rep.Level != 3 || fresh.Problem != "" || silent.Problem != "" ||
		!strings.Contains(first.Problem, "knows format level 2, the cluster is at 3") {
		t.Errorf("level %d; n1: %q, n2: %q, n3: %q", rep.Level, fresh.Problem, first.Problem, silent.Problem)
	}
}
