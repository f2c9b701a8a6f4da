package main

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

type report struct {
	load.Machine
	Minutes float64    `json:"minutes"`
	Results []*result  `json:"results"`
	Targets stats.Rows `json:"targets"`
}

// goals contains the required and desired ratios to the peers, for median latency.
type goals struct{ p50Most, p50Aim float64 }

// smallBytes is a record size at which the payload costs almost nothing. With larger records, all
// systems pay the same for moving the bytes.
const smallBytes = 128

func goalsOf(bytes int) goals {
	if bytes > smallBytes {
		return goals{p50Most: 0.5, p50Aim: 0.33}
	}
	return goals{p50Most: 0.5, p50Aim: 0.25}
}

// latencies compares one append in flight.
func (r *report) latencies(g goals) *stats.Table {
	t := stats.NewTable(fmt.Sprintf(
		"system\tset-up\tits p50\tBtrLog's p50\tBtrLog's relative p50\trelative p99\tp50 ≤ %g", g.p50Most))
	for _, s := range r.Results {
		switch {
		case s.P50 != nil:
			t.Add("%s\t%s\t%.0f µs\t%.0f µs\t%s\t%s\t%s",
				s.Name, s.What, s.P50.B, s.P50.A, s.P50, s.P99, g.low(s, s.P50.Ratio))
		case s.Error != "":
			t.Add("%s\t%s\tnot run", s.Name, s.What)
		case s.Name == product && s.Class != nil && !s.Class.Proven:
			t.Add("%s\t%s\t\t\t\t\tvoid: class not proven", s.Name, s.What)
		}
	}
	return t
}

// details has what the document leaves out. A durability class is proven if two storage processes
// sync each append, or the only one does.
func (r *report) details() *stats.Table {
	t := stats.NewTable("system\tsyncs per append\tclass proven\trecords read back\tp50 µs, BtrLog and peer\t" +
		"MB/s in a flood, BtrLog and peer\tproblem")
	for _, s := range r.Results {
		c, p50, flood := cmp.Or(s.Class, new(class)), cmp.Or(s.P50, new(stats.Ratio)), cmp.Or(s.Flood, new(stats.Ratio))
		problem, _, _ := strings.Cut(cmp.Or(s.Error, c.Note), "\n")
		t.Add("%s\t%.2f\t%v\t%d\t%.0f, %.0f\t%.0f, %.0f\t%s",
			s.Name, c.PerNode, c.Proven, s.ReadBack, p50.A, p50.B, flood.A, flood.B, problem)
	}
	return t
}

func (g goals) low(s *result, ratio float64) string {
	switch {
	case s.Name == "file" || s.Name == "bookkeeper":
		return "no target"
	case s.Peer == aeronPeer:
		return "has its own target"
	case s.Class == nil || !s.Class.Proven:
		return "void: class not proven"
	case ratio <= g.p50Aim:
		return "aim reached"
	case ratio <= g.p50Most:
		return "reached"
	}
	return "**missed**"
}
