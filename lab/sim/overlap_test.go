package sim

import "testing"

func TestPowerCutsAmongOverlappedWrites(t *testing.T) {
	o := runSeed(1, Mutant{focus: cutsInOverlap}, false)
	if o.failure != nil {
		t.Fatalf("%v\n%s", o.failure, o.failure.Params)
	}
	if c := o.counters; c.OverlappedWrites == 0 || c.ReorderedWrites == 0 || c.TornWrites == 0 {
		t.Errorf("%d writes overlapped, %d finished out of order, and %d restarts found a tear",
			c.OverlappedWrites, c.ReorderedWrites, c.TornWrites)
	}
}
