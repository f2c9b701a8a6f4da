package page

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/rig/result"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

func marked(names ...string) (page string) {
	for _, name := range names {
		page += "prose\n<!-- " + name + ": begin -->\nan old figure\n<!-- " + name + ": end -->\n"
	}
	return page
}

func write(t *testing.T, path, content string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(content), 0o755); err != nil {
		t.Fatal(err)
	}
}

func TestThePageKeepsNoOldFigureAndHidesNoMiss(t *testing.T) {
	var rows stats.Rows
	rows.AtLeast("rate: 5 and 10 a second", stats.Ratio{Ratio: 0.5}, 0.9, 0)
	rows.AtMost("a minor miss", stats.Ratio{Ratio: 3}, 2, 0)
	rows.AtMost("a minor success", stats.Ratio{Ratio: 1}, 2, 0)
	outcomes := []outcome{{
		part{benchmark: "pg", section: "The paper's figures", headline: &headline{"PG", "its rate", "rate"}},
		result.Result{Rows: rows, Tables: map[string]string{"own": "a new figure"}},
	}}

	page, err := render(marked("conditions", "own", "adapters", "misses"), "here", outcomes)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"prose\n<!-- own: begin -->\n\na new figure\n\n<!-- own: end -->\n",
		"| PG | its rate | **0.50** | ≥ 0.9 | `pg` |",
		"| its rate | ≥ 0.9 | missed | [The paper's figures](#the-papers-figures) | `pg` |",
		"| a minor miss | ≤ 2 | missed |",
	} {
		if !strings.Contains(page, want) {
			t.Errorf("the page lacks %q:\n%s", want, page)
		}
	}
	if strings.Contains(page, "old figure") || strings.Contains(page, "success") {
		t.Errorf("the page has too much:\n%s", page)
	}

	for name, page := range map[string]string{
		"gone": marked("conditions", "own", "gone", "adapters", "misses"),
		"own":  marked("conditions", "adapters", "misses"),
	} {
		if _, err := render(page, "here", outcomes); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("a marker and a table do not match in %q, but the error is %v", name, err)
		}
	}
}

func TestASecondCallRepeatsOnlyWhatFailed(t *testing.T) {
	dir := t.TempDir()
	m := measurement{runner: filepath.Join(dir, "run"), dir: dir, machine: load.Machine{Processor: "one"}}
	// Both exit with an error. "miss" has a result at once, and "failure" only in its second run.
	write(t, m.runner, `#!/bin/sh
cd "$(dirname "$0")"
if [ "$1" = miss ] || grep -qs failure calls; then echo '{}' >"$BENCH_RESULT"; fi
echo "$1" >>calls
exit 1
`)
	parts := []part{{benchmark: "failure"}, {benchmark: "miss"}}

	if _, err := m.measure(parts); err == nil || !strings.Contains(err.Error(), "failure: it left no result") {
		t.Fatalf("the first call: %v", err)
	}
	if _, err := m.measure(parts); err != nil {
		t.Fatalf("the second call: %v", err)
	}
	if calls, _ := os.ReadFile(filepath.Join(dir, "calls")); string(calls) != "failure\nmiss\nfailure\n" {
		t.Errorf("these benchmarks ran:\n%s", calls)
	}

	m.machine.Processor = "another"
	if _, err := m.measure(parts); err == nil || !strings.Contains(err.Error(), "another machine") {
		t.Errorf("on another machine: %v", err)
	}
}

func TestOnlyCommittedCodeIsMeasured(t *testing.T) {
	dir := t.TempDir()
	commit := func(file string) {
		write(t, filepath.Join(dir, file), "first")
		git := exec.CommandContext(t.Context(), "sh", "-ec",
			"git init -q; git add .; git -c user.name=test -c user.email=test@example.com commit -qm change")
		git.Dir = dir
		if out, err := git.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	commit("main.go")
	first, err := codeCommit(dir)
	if err != nil || first == "" {
		t.Fatalf("commit %q, error %v", first, err)
	}

	commit("page.md")
	write(t, filepath.Join(dir, "page.md"), "second")
	if second, err := codeCommit(dir); err != nil || second != first {
		t.Errorf("after changes of the manual: commit %q, error %v; want %q", second, err, first)
	}

	write(t, filepath.Join(dir, "main.go"), "second")
	if _, err := codeCommit(dir); err == nil || !strings.Contains(err.Error(), "main.go") {
		t.Errorf("after a change of the code: %v", err)
	}
}

// A wrong name would otherwise show only in the middle of a run.
func TestEachPartHasABenchmarkAndASection(t *testing.T) {
	list, err := exec.CommandContext(t.Context(), "../../run").Output()
	if err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile("../../../../docs/BENCHMARKS.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range parts {
		if !strings.Contains(string(list), "\n  "+p.benchmark+" ") {
			t.Errorf("lab/bench/run has no benchmark %q", p.benchmark)
		}
		if !strings.Contains(string(page), "\n## "+p.section+"\n") {
			t.Errorf("the page has no section %q", p.section)
		}
	}
}
