package paper

import (
	"fmt"
	"slices"

	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/loadgen"
	"github.com/btrlog/btrlog/lab/rig/result"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

type report struct {
	load.Machine
	Minutes        float64        `json:"minutes"`
	Seed           uint64         `json:"seed"`
	Jitter         string         `json:"jitter"`
	ClientCPUs     string         `json:"client_cpus"`
	Rows           stats.Rows     `json:"rows"`
	Load           *loadgen.Point `json:"load,omitempty"`
	LoadMemory     *loadgen.Point `json:"load_memory,omitempty"`
	Failure        *loadgen.Point `json:"failure,omitempty"`
	FailureControl *loadgen.Point `json:"failure_control,omitempty"`
	Cost           []*costPoint   `json:"cost,omitempty"`

	// summary is the table for the document. Each experiment adds its main results.
	summary *stats.Table
}

// compare adds the ratios of two quantiles. Each must be at most its limit, unless that is 0.
func (r *report) compare(what string, p50, p99 [2][]float64, p50Most, p99Most float64) {
	r.Rows.AtMost("p50, "+what, stats.Compare(p50[0], p50[1]), p50Most, 0)
	median := r.Rows.Last()
	r.Rows.AtMost("p99, "+what, stats.Compare(p99[0], p99[1]), p99Most, 0)
	r.summary.Add("%s\t%s\t%s", what, median.Cell(), r.Rows.Last().Cell())
}

// summarizeLoad adds the first and the last interval in which 99 % of the appends were committed.
func (r *report) summarizeLoad(durability string, pt *loadgen.Point) {
	served := slices.DeleteFunc(slices.Clone(pt.Intervals), func(v loadgen.Interval) bool {
		return v.Offered == 0 || float64(v.Completed) < 0.99*float64(v.Offered)
	})
	for i, v := range served {
		if i == 0 || i == len(served)-1 {
			r.summary.Add("%.0f appends/s, %s durability\t%.0f µs\t%.0f µs", v.Rate, durability, v.P50, v.P99)
		}
	}
}

func (r *report) conditions() string {
	return fmt.Sprintf("%s; 128-byte records; open-loop clients on CPU %s. The injected delay is %s.",
		r.Machine, r.ClientCPUs, r.Jitter)
}

// costs lists all points of the cost experiment. In the rows of batches, only the CPU times are per
// record.
func (r *report) costs() *stats.Table {
	t := stats.NewTable("parameter\tvalue\tcommitted/s\tachieved\tclient CPU µs\tall nodes\tp50 µs\tp99 µs")
	for _, c := range r.Cost {
		p := c.Point
		t.Add("%s\t%.0f\t%.0f\t%.1f %%\t%.1f\t%.1f\t%.0f\t%.0f", c.What, c.X, float64(p.Completed)/p.Seconds,
			100*p.Achieved, p.ClientCPU, p.NodeCPU, p.P50, p.P99)
	}
	return t
}

func (r *report) result() result.Result {
	text := fmt.Sprintf("The injected delay is %s.\n\n%s", r.Jitter, r.summary.Markdown())
	return result.Result{Tables: map[string]string{"paper": text}, Rows: r.Rows}
}
