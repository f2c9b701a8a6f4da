package sim

import (
	"flag"
	"testing"
)

var floods = flag.Int("floods", 3, "seeds of the flooded world")

func TestCreditBoundsACrowdAndBlocksNobody(t *testing.T) {
	for seed := range uint64(*floods) {
		o := runSeed(1+seed, Mutant{focus: floodedWorld}, false)
		if o.failure != nil {
			t.Errorf("seed %d: %v", 1+seed, o.failure)
		} else if o.counters.CreditLimits == 0 {
			t.Errorf("seed %d: no credit has limited a client", 1+seed)
		}
		t.Logf("seed %d: %d commits, %d events", 1+seed, o.counters.Commits, o.counters.Events)
	}
}
