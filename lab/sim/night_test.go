package sim

import (
	"flag"
	"strings"
	"testing"
)

var nights = flag.Int("nights", 5, "seeds of the world of lasting faults")

func TestAssessmentTellsTheTruth(t *testing.T) {
	seeds := uint64(*nights)
	if raced {
		seeds = 1
	}
	var sum counters
	for seed := uint64(1); seed <= seeds; seed++ {
		o := runSeed(seed, Mutant{focus: nightWorld}, false)
		if o.failure != nil {
			t.Errorf("seed %d: %v", seed, o.failure)
		}
		sum.merge(&o.counters)
	}
	t.Log(sum.text())
	for name, n := range sum.table() {
		byFault := !raced && (strings.HasPrefix(name, "Down") || strings.HasPrefix(name, "Well"))
		if n == 0 && (byFault || strings.HasPrefix(name, "Judged")) {
			t.Errorf("%s did not happen in %d seeds", name, seeds)
		}
	}
}

func TestSameNightSameBytes(t *testing.T) {
	a, b := runSeed(1, Mutant{focus: nightWorld}, false), runSeed(1, Mutant{focus: nightWorld}, false)
	if a.sum != b.sum || a.counters != b.counters {
		t.Fatal("the seed went two ways")
	}
}
