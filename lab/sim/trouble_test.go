package sim

import (
	"flag"
	"testing"
)

var troubleSeeds = flag.Int("trouble", 6, "seeds of the worlds with troubled disks, a refusing store and discards")

// runWorld runs the first seeds of a world, and requires that each named event has happened.
func runWorld(t *testing.T, world *focus, events ...string) {
	var sum counters
	for seed := range uint64(*troubleSeeds) {
		o := runSeed(1+seed, Mutant{focus: world}, false)
		if o.failure != nil {
			t.Errorf("seed %d: %v", 1+seed, o.failure)
		}
		sum.merge(&o.counters)
	}
	for _, name := range events {
		if sum.table()[name] == 0 {
			t.Errorf("%s did not happen in %d seeds", name, *troubleSeeds)
		}
	}
}

func TestOneBadDiskCostsOnlyItsShard(t *testing.T) {
	runWorld(t, diskWorld, "DisksHung", "DisksFilled", "DisksVanished", "DoubtsMended", "Snapshots", "NoSpace")
}

func TestRefusalsAndStallsLoseNothing(t *testing.T) {
	runWorld(t, refusingStores, "Refusing", "Stalling", "PoliciesForOne", "FlushErrors", "Commits")
}
