package sim

import (
	"flag"
	"testing"
)

var crowds = flag.Int("crowds", 3, "seeds of the crowded world")

func TestNoMixOfLogsKeepsANodeFull(t *testing.T) {
	for seed := range uint64(*crowds) {
		o := runSeed(1+seed, Mutant{focus: crowdedWorld}, false)
		if o.failure != nil {
			t.Errorf("seed %d: %v", 1+seed, o.failure)
		} else if o.counters.NoSpace == 0 || o.counters.CarriedBytes == 0 {
			t.Errorf("seed %d: no node was full, or none carried a record", 1+seed)
		}
		t.Logf("seed %d: %d commits, %d refusals, %d bytes carried, %d events", 1+seed, o.counters.Commits,
			o.counters.NoSpace, o.counters.CarriedBytes, o.counters.Events)
	}
}
