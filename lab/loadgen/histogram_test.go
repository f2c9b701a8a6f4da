package loadgen

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

func TestQuantilesAreAtMostAThousandthAboveTheExactOnes(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	for scale := time.Nanosecond; scale < 10*time.Second; scale *= 3 {
		latencies := make([]time.Duration, 1000)
		for i := range latencies {
			latencies[i] = time.Duration(rng.ExpFloat64() * float64(scale))
		}
		got := QuantilesOf(latencies)
		slices.Sort(latencies)
		for rank, us := range map[int]float64{500: got.P50, 950: got.P95, 990: got.P99, 999: got.P999, 1000: got.Max} {
			if exact := Micros(latencies[rank-1]); us < exact || us > exact*1.001 {
				t.Errorf("latency %d of 1000 is %v µs, and not %v", rank, exact, us)
			}
		}
	}
}

func TestQuantilesOfTheExtremes(t *testing.T) {
	if got := QuantilesOf(nil); got != (Quantiles{}) {
		t.Errorf("without latencies: %+v", got)
	}
	got := QuantilesOf([]time.Duration{-1, math.MaxInt64})
	if got.P50 != 0 || got.P99 != Micros(math.MaxInt64) {
		t.Errorf("with the least and the greatest: %+v", got)
	}
}
