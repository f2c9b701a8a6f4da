package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

type report struct {
	load.Machine
	Minutes    float64    `json:"minutes"`
	Seed       uint64     `json:"seed"`
	Logs       int        `json:"logs_of_a_sweep"`
	ClientCPUs string     `json:"client_cpus_of_a_sweep"`
	Results    []*result  `json:"results"`
	Targets    stats.Rows `json:"targets"`
}

// goals contains the required and desired ratios to the peers, for median latency and for peak
// rate.
type goals struct{ p50Most, p50Aim, rateLeast, rateAim float64 }

// smallBytes is a record size at which the payload costs almost nothing. With larger records, all
// systems pay the same for moving the bytes.
const smallBytes = 128

func goalsOf(bytes int) goals {
	if bytes > smallBytes {
		return goals{p50Most: 0.5, p50Aim: 0.33, rateLeast: 3, rateAim: 5}
	}
	return goals{p50Most: 0.5, p50Aim: 0.25, rateLeast: 5, rateAim: 10}
}

const clientMost = 0.9 // of its processor

func (r *report) conditions(o *options) string {
	return fmt.Sprintf("%s; %d-byte records. Rates are for %d logs (%s), with the client on CPU %s.",
		r.Machine, o.bytes, r.Logs, o.limitOf(), r.ClientCPUs)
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

// rates compares the highest sustained rates. The target refers to the best replicated peer.
func (r *report) rates(g goals) *stats.Table {
	own, best := stats.Median(r.Results[0].Sustained), new(result)
	for _, s := range r.Results {
		if replicated(s) && stats.Median(s.Sustained) > stats.Median(best.Sustained) {
			best = s
		}
	}
	t := stats.NewTable(fmt.Sprintf("system\tsustained appends/s (all rounds)\tBtrLog's relative rate\t≥ %g",
		g.rateLeast))
	for _, s := range r.Results {
		if len(s.Sustained) == 0 {
			continue
		}
		rate, ratio, verdict := stats.Median(s.Sustained), "", ""
		if rate > 0 && s.Name != product {
			ratio = fmt.Sprintf("%.1f", own/rate)
		}
		if ratio != "" && s.clientBusy() >= clientMost {
			verdict = "void: limited by its client"
		} else if s == best {
			verdict = g.high(own / rate)
		}
		t.Add("%s\t%.0f (%.0f–%.0f)\t%s\t%s", s.Name, rate, slices.Min(s.Sustained), slices.Max(s.Sustained),
			ratio, verdict)
	}
	return t
}

// details has what the document leaves out. A durability class is proven if two storage processes
// sync each append, or the only one does.
func (r *report) details() *stats.Table {
	t := stats.NewTable("system\tsyncs per append\tclass proven\trecords read back\tp50 µs, BtrLog and peer\t" +
		"MB/s in a flood, BtrLog and peer\tclient's CPU\tproblem")
	for _, s := range r.Results {
		c, p50, flood := cmp.Or(s.Class, new(class)), cmp.Or(s.P50, new(stats.Ratio)), cmp.Or(s.Flood, new(stats.Ratio))
		problem, _, _ := strings.Cut(cmp.Or(s.Error, c.Note), "\n")
		t.Add("%s\t%.2f\t%v\t%d\t%.0f, %.0f\t%.0f, %.0f\t%.0f %%\t%s",
			s.Name, c.PerNode, c.Proven, s.ReadBack, p50.A, p50.B, flood.A, flood.B, 100*s.clientBusy(), problem)
	}
	return t
}

// clientBusy returns the utilisation of the client's single CPU at the highest sustained rate.
func (s *result) clientBusy() (busy float64) {
	best := 0.0
	for _, points := range s.Sweeps {
		for _, pt := range points {
			if rate := float64(pt.Completed) / pt.Seconds; rate > best && pt.Achieved >= 0.99 {
				best, busy = rate, pt.ClientCPU*rate/1e6
			}
		}
	}
	return busy
}

// replicated reports whether s is included in the throughput comparison.
func replicated(s *result) bool {
	return s.Name != product && s.Name != "file" && s.Class != nil && s.Class.Proven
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

func (g goals) high(ratio float64) string {
	switch {
	case ratio >= g.rateAim:
		return "aim reached"
	case ratio >= g.rateLeast:
		return "reached"
	}
	return "**missed**"
}
