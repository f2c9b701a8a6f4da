// Package stats turns the samples of a benchmark into quantiles, ratios, verdicts and tables. It
// has no dependencies, so the benchmarks of every module can share it.
package stats

import (
	"fmt"
	"slices"
)

// Sample is a measured value, such as a time.Duration. It must not be NaN.
type Sample interface{ ~int64 | ~float64 }

// AtSorted returns the q-quantile of ascending samples, or 0 if there are none. The result is
// always a sample. Between two of them it is the larger, so a latency is never understated.
func AtSorted[T Sample](sorted []T, q float64) T {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[min(len(sorted)-1, int(q*float64(len(sorted))))]
}

// At is like AtSorted, for samples in any order. It does not change v.
func At[T Sample](v []T, q float64) T { return AtSorted(slices.Sorted(slices.Values(v)), q) }

// Median returns At(v, 0.5).
func Median[T Sample](v []T) T { return At(v, 0.5) }

// Ratio compares the medians of two interleaved series of measurements. Its quartiles come from the
// ratios of adjacent pairs.
type Ratio struct {
	A      float64 `json:"a"`
	B      float64 `json:"b"`
	Ratio  float64 `json:"ratio"`
	Low    float64 `json:"low"`
	High   float64 `json:"high"`
	Blocks int     `json:"blocks"`
}

// Compare returns the ratio of a to b.
func Compare(a, b []float64) Ratio {
	r := Ratio{A: Median(a), B: Median(b), Blocks: min(len(a), len(b))}
	var each []float64
	for i := range r.Blocks {
		if b[i] > 0 {
			each = append(each, a[i]/b[i])
		}
	}
	if r.B > 0 {
		r.Ratio = r.A / r.B
	}
	r.Low, r.High = At(each, 0.25), At(each, 0.75)
	return r
}

// String returns the ratio with its quartiles, such as "1.20 (1.10–1.35)".
func (r Ratio) String() string { return fmt.Sprintf("%.2f (%.2f–%.2f)", r.Ratio, r.Low, r.High) }
