package main

import (
	"fmt"
	"strings"

	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/internal/testkit/stats"
)

type report struct {
	load.Machine
	Minutes    float64   `json:"minutes"`
	Seed       uint64    `json:"seed"`
	Logs       int       `json:"logs_of_a_sweep"`
	ClientCPUs string    `json:"client_cpus_of_a_sweep"`
	Results    []*result `json:"results"`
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

func (r *report) markdown(o *options) string {
	var b strings.Builder
	p := func(format string, a ...any) { fmt.Fprintf(&b, format, a...) }
	g := goalsOf(o.bytes)
	p("%s; %.0f minutes; seed %d; %d-byte records.\n\n", r.Machine, r.Minutes, r.Seed, o.bytes)
	p("**Durability class.** With one append in flight, the table shows how often each storage process syncs per " +
		"append. The class is *proven* if two processes sync each append. In a single-process system, one is enough. " +
		"A lagging node syncs several appends at once.\n\n")
	p("| system | set-up | syncs per append | class |\n|---|---|---|---|\n")
	for _, s := range r.Results {
		syncs, class := "", "not proven"
		if s.Class != nil {
			for i, n := range s.Class.PerNode {
				if i > 0 {
					syncs += ", "
				}
				syncs += fmt.Sprintf("%.2f", n)
			}
			if s.Class.Proven {
				class = "proven"
			} else if s.Class.Note != "" {
				class += ": " + s.Class.Note
			}
		}
		p("| %s | %s | %s | %s |\n", s.Name, s.What, syncs, class)
	}
	p("\n**One append in flight**, in %d alternating blocks of %d appends. Each value is BtrLog's latency relative "+
		"to the peer's, with quartiles in parentheses. The ratio must be ≤ %g, and the aim is %g.\n\n",
		o.blocks, o.appends,
		g.p50Most, g.p50Aim)
	p("| peer | p50 | | p50 µs, BtrLog and peer | p99 | |\n|---|---|---|---|---|---|\n")
	for _, s := range r.Results {
		if s.P50 == nil {
			continue
		}
		p("| %s | %.2f (%.2f – %.2f) | %s | %.0f, %.0f | %.2f (%.2f – %.2f) | |\n", s.Name, s.P50.Ratio, s.P50.Low,
			s.P50.High, g.low(s, s.P50.Ratio), s.P50.A, s.P50.B, s.P99.Ratio, s.P99.Low, s.P99.High)
	}
	own := 0.0
	if len(r.Results) > 0 {
		own = stats.Median(r.Results[0].Sustained)
	}
	best, bestName, bestBusy := 0.0, "", 0.0
	for _, s := range r.Results {
		if m := stats.Median(s.Sustained); replicated(s) && m > best {
			best, bestName, bestBusy = m, s.Name, s.clientBusy()
		}
	}
	p("\n**Highest sustained rate** (%s), with %d logs, %d alternating rounds and %v at each rate. "+
		"The client is pinned to CPU %s, and the nodes are not pinned.\n\n", o.limitOf(), r.Logs, o.rounds,
		o.length, r.ClientCPUs)
	p("*Client* is the utilization of the client's CPU at the highest sustained rate. At %.0f %% or more, "+
		"the client may be the bottleneck. The rate then does not show the peer's limit, so the ratio is void.\n\n",
		100*clientMost)
	p("| system | appends/s, median | rounds | client | BtrLog's relative rate |\n|---|---|---|---|---|\n")
	for _, s := range r.Results {
		if len(s.Sustained) == 0 {
			continue
		}
		m := stats.Median(s.Sustained)
		ratio := ""
		if m > 0 && s.Name != product {
			ratio = fmt.Sprintf("%.1f ×", own/m)
			if s.clientBusy() >= clientMost {
				ratio += ", void: limited by its client"
			}
		}
		var each []string
		for _, v := range s.Sustained {
			each = append(each, fmt.Sprintf("%.0f", v))
		}
		p("| %s | %.0f | %s | %.0f %% | %s |\n", s.Name, m, strings.Join(each, ", "), 100*s.clientBusy(), ratio)
	}
	if best > 0 {
		verdict := g.high(own / best)
		if bestBusy >= clientMost {
			verdict = "void: limited by its client"
		}
		p("\nThe best replicated peer is %s. BtrLog sustains %.1f times its rate (must be ≥ %g, aim %g): **%s**.\n",
			bestName, own/best, g.rateLeast, g.rateAim, verdict)
	}
	p("\n**Not run**\n\n")
	for _, s := range r.Results {
		if s.Error != "" {
			first, _, _ := strings.Cut(s.Error, "\n")
			p("- %s: %s\n", s.Name, first)
		}
	}
	for _, n := range notRun {
		p("- %s: %s\n", n[0], n[1])
	}
	return b.String()
}

// clientBusy returns the utilisation of the client's single CPU at the highest sustained rate.
func (s *result) clientBusy() (busy float64) {
	best := 0.0
	for _, points := range s.Sweeps {
		for _, pt := range points {
			if rate := float64(pt.Completed) / pt.Seconds; pt.Verdict == "" && rate > best && pt.Achieved >= 0.99 {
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
		return "printed"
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
	return "missed"
}
