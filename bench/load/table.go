package load

import "github.com/btrlog/btrlog/internal/testkit/stats"

// Table formats points as a table.
func Table(points []*Point) *stats.Table {
	t := stats.NewTable("offered/s\tlogs\toffered\tsent\tcompleted\trefused\tfailed, unanswered\tachieved\t" +
		"p50 µs\tp95\tp99\tp99.9\tmax\tlate p99\tCPU µs, client + nodes\tverdict")
	for _, p := range points {
		t.Add("%.0f\t%d\t%d\t%d\t%d\t%d\t%d, %d\t%.1f %%\t%.0f\t%.0f\t%.0f\t%.0f\t%.0f\t%.0f\t%.1f + %.1f\t%s",
			p.Plan.Rate, p.Plan.Logs, p.Offered, p.Sent, p.Completed, p.Refused, p.Failed, p.Unanswered,
			100*p.Achieved, p.P50, p.P95, p.P99, p.P999, p.Max, p.LateP99, p.ClientCPU, p.NodeCPU, p.Verdict)
	}
	return t
}
