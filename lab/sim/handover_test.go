package sim

import (
	"flag"
	"testing"
)

var handovers = flag.Int("handovers", 4, "seeds of the world in which logs change shards")

func TestLogsChangeShardsUnderFaults(t *testing.T) {
	var sum counters
	for seed := range uint64(*handovers) {
		o := runSeed(1+seed, Mutant{focus: handoverWorld}, false)
		if o.failure != nil {
			t.Errorf("seed %d: %v", 1+seed, o.failure)
		}
		sum.merge(&o.counters)
	}
	t.Logf("%d handovers, %d aborted, %d copies dropped at a start, %d commits", sum.Handovers,
		sum.HandoversAborted, sum.CopiesSettled, sum.Commits)
	if sum.Handovers == 0 || sum.HandoversAborted == 0 || sum.CopiesSettled == 0 {
		t.Error("one of these never happened")
	}
}
