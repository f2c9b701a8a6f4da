//go:build btrlog_mutants && !race

package sim

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

// TestDefaultRunKillsEveryMutant checks the output of "sim mutants" without flags. Like verdictOf,
// it uses the output that "make check-sim" already has.
func TestDefaultRunKillsEveryMutant(t *testing.T) {
	var report string
	if path := os.Getenv("BTRLOG_MUTANTS_REPORT"); path != "" {
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		report = string(b)
	} else {
		var out strings.Builder
		if code := Main([]string{"mutants"}, &out, &out); code != 0 {
			t.Errorf("exit %d", code)
		}
		report = out.String()
	}
	for _, m := range mutants() {
		line := regexp.MustCompile(`(?m)^` + m.Name + ` +killed by (\w+),`).FindStringSubmatch(report)
		if line == nil || line[1] == "panic" {
			t.Errorf("no checker has killed %s", m.Name)
		}
	}
	if n := len(mutants()); !strings.HasSuffix(report, fmt.Sprintf("mutants=%d killed=%d\n", n, n)) {
		t.Errorf("the report does not end with %d killed mutants:\n%s", n, report)
	}
}

// TestMutantsDieInTheirFocus shows that no focus depends on a lucky seed, and that the broken rule
// is what fails: the same seeds pass without it.
func TestMutantsDieInTheirFocus(t *testing.T) {
	const seeds, enough = 40, 3
	passed := map[*focus]uint64{} // the seeds up to this one have passed
	for _, m := range mutants() {
		if m.focus == nil {
			continue
		}
		kills := 0
		for seed := uint64(1); seed <= seeds && kills < enough; seed++ {
			if runSeed(seed, m, false).failure != nil {
				kills++
			}
			if seed <= passed[m.focus] {
				continue
			}
			passed[m.focus] = seed
			if f := runSeed(seed, Mutant{focus: m.focus}, false).failure; f != nil {
				t.Errorf("seed %d of %s, with no rule broken: %v\n%s", seed, m.focus.name, f, f.Params)
			}
		}
		if kills < enough {
			t.Errorf("only %d of %d seeds of %s kill %s", kills, seeds, m.focus.name, m.Name)
		}
	}
}
