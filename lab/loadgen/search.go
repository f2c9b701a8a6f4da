package loadgen

import "time"

// Search finds the highest rate that a system sustains. A rate is sustained if 99% of the appends
// complete and the p99 stays below Limit.
type Search struct {
	First    float64 // first rate, in appends per second
	Factor   float64 // from one rate to the next
	Failures int     // the climb ends when this many rates in a row fail
	Refine   int     // bisections between the last good rate and the first bad one
	Limit    time.Duration
}

// Run calls measure for each rate. It returns the highest throughput measured at any sustained
// rate, or 0 if no rate was sustained.
func (s Search) Run(measure func(rate float64) (*Point, error)) (best float64, err error) {
	sustained := func(rate float64) bool {
		for range 2 { // one bad run may be caused by other work on the machine
			var p *Point
			if p, err = measure(rate); err != nil {
				return false
			}
			if p.KeptUp() && p.P99 < Micros(s.Limit) {
				best = max(best, float64(p.Completed)/p.Seconds)
				return true
			}
		}
		return false
	}
	low := 0.0
	for rate, failures := s.First, 0; failures < s.Failures && err == nil; rate *= s.Factor {
		if failures++; sustained(rate) {
			low, failures = rate, 0
		}
	}
	high := low * s.Factor
	for i := 0; i < s.Refine && low > 0 && err == nil; i++ {
		if middle := (low + high) / 2; sustained(middle) {
			low = middle
		} else {
			high = middle
		}
	}
	return best, err
}
