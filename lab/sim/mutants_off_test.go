//go:build !btrlog_mutants

package sim

import (
	"bytes"
	"strings"
	"testing"
)

func TestProductionBuildNamesTheBuildTag(t *testing.T) {
	for _, args := range [][]string{{"mutants"}, {"explore", "--rules", "no-repair"}} {
		var out, errs bytes.Buffer
		if code := Main(args, &out, &errs); code != 2 || !strings.Contains(errs.String(), "btrlog_mutants") {
			t.Errorf("sim %q: exit %d, %q", args, code, errs.String())
		}
	}
}

func TestProductionBuildIgnoresSwitches(t *testing.T) {
	m, _ := mutantNamed("commit-below-quorum")
	if !m.Rules.CommitBelowQuorum || runSeed(1, m, false).sum != runSeed(1, Mutant{}, false).sum {
		t.Error("a switch changes the run in a build without the tag btrlog_mutants")
	}
}
