package sim

import "testing"

// TestForwarders runs the first seeds that have zones.
func TestForwarders(t *testing.T) {
	var sum counters
	for seed := uint64(61); seed < 100 && (sum.Forwarded == 0 || sum.Fallbacks == 0); seed += 6 {
		o := runSeed(seed, Mutant{}, false)
		if o.failure != nil {
			t.Fatalf("seed %d: %v", seed, o.failure)
		}
		sum.Forwarded, sum.Fallbacks = sum.Forwarded+o.counters.Forwarded, sum.Fallbacks+o.counters.Fallbacks
	}
	if sum.Forwarded == 0 || sum.Fallbacks == 0 {
		t.Errorf("%d forwarded packets, %d fallbacks", sum.Forwarded, sum.Fallbacks)
	}
}
