//go:build btrlog_mutants

package sim

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// TestMutantsAreKilled proves that the general workload and the content checkers notice a broken
// rule.
func TestMutantsAreKilled(t *testing.T) {
	seeds := map[string]int{
		"read-without-fence":         10,
		"take-appends-below-promise": 10,
		"decide-early":               10,
		"trust-foreign-archive":      10,
		"blank-nodes-vote":           20,
		"no-repair":                  10,
		"repair-keeps-label":         10,
		"no-copy-to-newcomers":       60,
		"activate-before-record":     10,
		"label-is-owner":             60,
		"commit-out-of-order":        60,
		"commit-below-quorum":        20,
		"ack-neighbour":              30,
		"watermark-falls":            10,
		"drop-before-archived":       10,
		"sync-left-out":              10,
		"status-by-highest":          20,
		"after-maintenance":          100,
		"maintenance-appends":        30,
		"maintenance-fences":         30,
		"hand-over-part":             60,
		"keep-earlier-copy":          10,
		"delete-first":               60,
		"no-credit":                  3,
		"keep-credit":                3,
	}
	if raced {
		seeds = map[string]int{"no-repair": 10}
	}
	for _, m := range mutants() {
		n, ok := seeds[m.Name]
		if !ok {
			continue
		}
		delete(seeds, m.Name)
		v := verdictOf(t, m, n)
		if !v.Killed {
			t.Errorf("%s survived %d seeds: %s", m.Name, n, m.Breaks)
			continue
		}
		t.Logf("%s: killed by %s, seed %d: %s", m.Name, v.By, v.Seed, v.How)
		if v.By == "panic" {
			t.Errorf("%s ends in a panic, not in a broken promise", m.Name)
		}
	}
	for name := range seeds {
		t.Errorf("no mutant is called %s", name)
	}
}

// TestMutantFailureIsReported runs a mutant through the command's path: seed and parameters first,
// the trace behind.
func TestMutantFailureIsReported(t *testing.T) {
	var m Mutant
	for _, m = range mutants() {
		if m.Name == "no-repair" {
			break
		}
	}
	r := Run(Options{From: 1, Seeds: 5, Mutant: m, Trace: true})
	if r.OK() {
		t.Fatal("a mutant that five seeds kill passes")
	}
	f := r.Failures[0]
	text := r.Text()
	if !strings.HasPrefix(text, fmt.Sprintf("seed %d: %s violated", f.Seed, f.Rule)) ||
		!strings.Contains(text, f.Params) || !strings.Contains(text, "VIOLATION "+f.Rule) {
		t.Fatalf("report does not begin with the seed, or lacks parameters or trace:\n%.2000s", text)
	}
	if strings.Contains(f.Message, "not deterministic") {
		t.Fatal(f.Message)
	}
}

// verdictOf tries to kill m with the seeds 1 to n. "make check-sim" has already run those seeds
// through "sim mutants". It names that command's output in BTRLOG_MUTANTS_REPORT to save the time.
func verdictOf(t *testing.T, m Mutant, n int) Verdict {
	path := os.Getenv("BTRLOG_MUTANTS_REPORT")
	if path == "" {
		return hunt(m, 1, n)
	}
	report, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	pattern := regexp.MustCompile(`(?m)^` + m.Name + ` +killed by (\w+), seed (\d+), (.*)`)
	line := pattern.FindStringSubmatch(string(report))
	if line == nil {
		return Verdict{}
	}
	seed, err := strconv.ParseUint(line[2], 10, 64)
	return Verdict{Killed: err == nil && seed <= uint64(n), By: line[1], Seed: seed, How: line[3]}
}
