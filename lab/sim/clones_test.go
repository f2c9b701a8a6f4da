package sim

import "testing"

// The room of machines needs nothing of a world but its seed, so that far more of them can be
// played than worlds.
func TestMachineRooms(t *testing.T) {
	var c counters
	for seed := range uint64(2000) {
		w := &world{scheduler: newScheduler(), params: &params{seed: seed}}
		if w.twins(); w.failure != nil {
			t.Fatalf("seed %d: %v", seed, w.failure)
		}
		c.TwinsEnded += w.counters.TwinsEnded
	}
	if c.TwinsEnded == 0 {
		t.Error("no clone ever got on record beside its original: this proves nothing")
	}
}
