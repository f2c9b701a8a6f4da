package databases

import (
	"fmt"
	"slices"

	"github.com/btrlog/btrlog/lab/rig/stats"
)

// paperWorkload is the workload that the paper measures.
const paperWorkload = "ycsb"

// claims are the paper's comparisons. Each divides the rate of one place by that of a rival.
var claims = []struct {
	ours, rival string
	paper       float64
	// least has our target for each number of clients that has one.
	least map[int]float64
}{
	{ours: clientOnDisk, rival: onBookKeeper, paper: 2},
	{ours: clientOnDisk, rival: onGP3, paper: 3},
	{ours: clientOnDisk, rival: onIO2, paper: 1.25, least: map[int]float64{16: 0.8}},
	{ours: clientModelled, rival: onGP3, paper: 3},
	{ours: clientModelled, rival: onIO2, paper: 1.25, least: map[int]float64{1: 1.25, 4: 1.25, 16: 1.25}},
}

// claims returns the paper's comparisons between the places that were measured, and adds their
// verdicts to rows.
func (r *report) claims(rows *stats.Rows) *stats.Table {
	t := stats.NewTable("log\trelative to" + r.clientColumns() + "\tin the paper")
	for _, claim := range claims {
		ours := r.rowOf(claim.ours)
		rival := r.rowOf(claim.rival)
		if ours == nil || rival == nil {
			continue
		}
		cells := ""
		for c, clients := range r.Clients {
			what := fmt.Sprintf("YCSB-A, %d at a time: %s, relative to %s", clients, claim.ours, claim.rival)
			rows.AtLeast(what, stats.Compare(ours.Rates[c], rival.Rates[c]), claim.least[clients], 0)
			cells += "\t" + rows.Last().Cell()
		}
		t.Add("%s\t%s%s\t%g", claim.ours, claim.rival, cells, claim.paper)
	}
	return t
}

// rowOf returns nil for a place that was not measured.
func (r *report) rowOf(place string) *row {
	i := slices.IndexFunc(r.Rows, func(x *row) bool { return x.Place == place })
	if i < 0 {
		return nil
	}
	return r.Rows[i]
}

func (r *report) clientColumns() (head string) {
	for _, clients := range r.Clients {
		head += fmt.Sprintf("\t%d at a time", clients)
	}
	return head
}
