package lstpeers

import (
	"testing"

	"github.com/btrlog/btrlog/lst/lstbench"
)

func TestTheDocumentHidesNoMissedTarget(t *testing.T) {
	one := &lstbench.Limit{Value: 1}
	r := &report{Results: []lstbench.Result{
		{Row: "read-cold", Value: 0.5, Must: one, Verdict: lstbench.AimReached},
		{Row: "peers-reopen", Value: 0.5, Must: one, Verdict: lstbench.AimReached},
		{Row: "peers-reopen", Value: 3, Low: 2, High: 4, Blocks: 20, Must: one, Verdict: lstbench.Missed},
		{Row: "stat", What: "a minor success", Value: 1, Must: one, Verdict: lstbench.AimReached},
		{Row: "stat", What: "a minor miss", Value: 2, Must: one, Verdict: lstbench.Missed},
		{Row: unforcedRow, What: "a miss against an engine", Value: 2, Must: one, Verdict: lstbench.Missed},
		{Row: "stat", What: "a void one", Value: 1, Must: one, Verdict: lstbench.Void},
	}}
	const want = "| what | result | target |\n|---|---|---|\n" +
		"| cold read, relative to `pread` | 0.5 | ≤ 1 |\n" +
		"| open, first read and first append, relative to bbolt: buffered | 0.5 | ≤ 1 |\n" +
		"| open, first read and first append, relative to bbolt: direct | 3 (2–4), **missed** | ≤ 1 |\n" +
		"| a minor miss | 2, **missed** | ≤ 1 |\n" +
		"| a void one | 1, **void** | ≤ 1 |\n"
	if got := r.targets().Markdown(); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	if misses := r.result().Rows.Failed(); len(misses) != 3 || misses[1].What != "a minor miss" {
		t.Errorf("the list of misses is\n%s", misses.Table())
	}
}
