package loadgen

import (
	"math"
	"math/bits"
	"time"
)

// Quantiles contains latency quantiles in microseconds.
type Quantiles struct {
	P50  float64 `json:"p50_us"`
	P95  float64 `json:"p95_us"`
	P99  float64 `json:"p99_us"`
	P999 float64 `json:"p999_us"`
	Max  float64 `json:"max_us"`
}

// QuantilesOf returns the quantiles of some latencies.
func QuantilesOf(latencies []time.Duration) Quantiles {
	h := new(histogram)
	for _, d := range latencies {
		h.add(d)
	}
	return h.quantiles()
}

// Micros returns a duration in microseconds.
func Micros(d time.Duration) float64 { return float64(d) / float64(time.Microsecond) }

const (
	// A bucket holds the latencies whose leading exactBits are equal, so it is at most 0.1% wide.
	exactBits = 11
	// Latencies of more than longestBits, about 69 s, share the last bucket.
	longestBits = 36
	perDoubling = 1 << (exactBits - 1)
)

// histogram counts latencies in constant space. The one in package metrics is too coarse for a
// benchmark, and a library would become a requirement of every program that embeds the client.
type histogram struct {
	buckets [(longestBits - exactBits + 2) * perDoubling]int64
	count   int64
	longest time.Duration
}

func (h *histogram) add(d time.Duration) {
	ns := uint64(min(max(d, 0), 1<<longestBits-1))
	dropped := max(bits.Len64(ns)-exactBits, 0)
	h.buckets[dropped*perDoubling+int(ns>>dropped)]++
	h.count++
	h.longest = max(h.longest, d)
}

// at returns the upper end of the bucket with quantile q, so that no latency is understated.
func (h *histogram) at(q float64) time.Duration {
	missing := int64(math.Ceil(q * float64(h.count)))
	for i, count := range h.buckets[:len(h.buckets)-1] {
		missing -= count
		if missing <= 0 {
			dropped := max(i/perDoubling-1, 0)
			return min(time.Duration(i-dropped*perDoubling+1)<<dropped-1, h.longest)
		}
	}
	return h.longest
}

func (h *histogram) quantiles() Quantiles {
	return Quantiles{
		P50: Micros(h.at(0.5)), P95: Micros(h.at(0.95)), P99: Micros(h.at(0.99)), P999: Micros(h.at(0.999)),
		Max: Micros(h.longest),
	}
}
