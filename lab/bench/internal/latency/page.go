package latency

import (
	"fmt"
	"strings"

	page "github.com/btrlog/btrlog/lab/rig/result"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

// save hands the results to the page.
func (r *result) save() error {
	var rows stats.Rows
	times := stats.NewTable("nodes\tbytes\tp50\tp99\tthe floor's p50\trelative p50\ttarget")
	sealed := stats.NewTable("nodes\tp50 with credentials, relative to without\ttarget")
	for _, s := range r.Scenarios {
		device, _, _ := strings.Cut(s.Device, ",")
		nodes := fmt.Sprintf("%d on %s", s.Nodes, device)

		ours := s.Rows[s.Product]
		most := mostP50
		if s.Bytes > smallBytes {
			most = mostLargeP50
		}
		p50 := stats.Ratio{Ratio: ours.P50Ratio.Value, Low: ours.P50Ratio.Q1, High: ours.P50Ratio.Q3, Blocks: r.Blocks}
		rows.AtMost(fmt.Sprintf("p50 of a lone append of %d bytes on %s, relative to the floor", s.Bytes, device),
			p50, most, 0)
		times.Add("%s\t%d\t%.0f µs\t%.0f µs\t%.0f µs\t%s\t%s",
			nodes, s.Bytes, ours.P50, ours.P99, s.Rows[s.Floor].P50, rows.Last().Cell(), rows.Last().Must)

		if s.Scenario == "tmpfs3" && s.Bytes == smallBytes {
			p99 := stats.Ratio{Ratio: ours.P99Ratio.Value}
			rows.AtMost("p99 of a small lone append on tmpfs, relative to the floor", p99, mostP99, 0)
			cpu := stats.Ratio{Ratio: ours.ServersCPU / s.Rows[s.Floor].ServersCPU}
			rows.AtMost("the nodes' CPU time for a small lone append on tmpfs, relative to the floor", cpu, mostCPU, 0)
		}
		if s.Credentials != nil {
			rows.AtMost("p50 with credentials on "+device+", relative to without", *s.Credentials, mostCredentials, 0)
			sealed.Add("%s\t%s\t%s", nodes, rows.Last().Cell(), rows.Last().Must)
		}
	}
	tables := map[string]string{"latency": times.Markdown(), "credentials": sealed.Markdown()}
	return page.Result{Tables: tables, Rows: rows}.Save()
}
