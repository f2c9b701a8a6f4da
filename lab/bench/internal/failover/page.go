package failover

import (
	"fmt"

	page "github.com/btrlog/btrlog/lab/rig/result"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

// The targets for the first log, relative to the floor.
const (
	mostP50 = 1.5
	mostP99 = 3
)

// save hands the results to the page.
func (r *result) save() error {
	var rows stats.Rows
	t := stats.NewTable("records in flight\ttakeovers\tp50\trelative to the floor\ttarget")
	add := func(w *row, most float64) {
		tail := "none"
		if w.Records > 0 {
			tail = fmt.Sprintf("%d of %d bytes", w.Records, w.Bytes)
		}
		rows.AtMost("p50 of a takeover, relative to the floor", stats.Ratio{Ratio: w.RatioP50}, most, 0)
		t.Add("%s\t%d\t%.1f ms\t%s\t%s", tail, w.Takeovers, w.Total.P50/1e3, rows.Last().Cell(), rows.Last().Must)
	}
	add(&r.row, mostP50)
	for _, w := range r.Rows {
		add(w, 0)
	}
	rows.AtMost("p99 of a takeover, relative to the floor", stats.Ratio{Ratio: r.RatioP99}, mostP99, 0)
	return page.Result{Tables: map[string]string{"takeovers": t.Markdown()}, Rows: rows}.Save()
}
