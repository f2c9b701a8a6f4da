package appendpath

import (
	"fmt"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/stats"
)

// series is one of the alternating workloads in a comparison.
type series struct {
	name   string
	run    func() (*answer, error)
	blocks []*answer
	nodes  []float64            // µs of the nodes' CPU time per commit, by block
	spent  func() time.Duration // CPU time of its nodes; nil: those of the cluster
}

// turns runs the series in alternating blocks. The first block of each is a warm-up.
func (o *options) turns(c *site, ss []*series) error {
	cycles, _, err := c.collections()
	if err != nil {
		return err
	}
	defer func() {
		if now, longest, err := c.collections(); err == nil {
			fmt.Fprintf(o.notes, "nodes: %.0f garbage collections in these blocks, longest pause so far %v\n",
				now-cycles, longest.Round(time.Microsecond))
		}
	}()
	for turn := range o.blocks + 1 {
		for _, s := range ss {
			if o.rest {
				// Finish archiving now, or the work would be charged to the next series.
				if err := c.rest(); err != nil {
					return err
				}
			}
			spent := s.spent
			if spent == nil {
				spent = c.CPUTime
			}
			before := spent()
			a, err := s.run()
			if err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
			if a.Committed == 0 {
				return fmt.Errorf("%s: a block of %v without a commit", s.name, time.Duration(a.Seconds*1e9))
			}
			if turn > 0 {
				s.blocks = append(s.blocks, a)
				s.nodes = append(s.nodes, micro(spent()-before)/float64(a.Committed))
			}
		}
	}
	return nil
}

func rate(a *answer) float64 { return float64(a.Committed) / a.Seconds }
func p50(a *answer) float64  { return a.P50 }
func p99(a *answer) float64  { return a.P99 }

// values returns one value per block.
func (s *series) values(value func(*answer) float64) []float64 {
	v := make([]float64, len(s.blocks))
	for i, a := range s.blocks {
		v[i] = value(a)
	}
	return v
}

func (s *series) median(value func(*answer) float64) float64 { return stats.Median(s.values(value)) }

// nodesMedian returns the median CPU time per commit in µs, summed over the nodes.
func (s *series) nodesMedian() float64 { return stats.Median(s.nodes) }

func (s *series) sum(value func(*answer) float64) (sum float64) {
	for _, a := range s.blocks {
		sum += value(a)
	}
	return sum
}

func (s *series) most(value func(*answer) float64) (most float64) {
	for _, a := range s.blocks {
		most = max(most, value(a))
	}
	return most
}

// compare returns the median of s divided by the median of base. It also returns the quartiles of
// the ratios of neighbouring blocks.
func (s *series) compare(base *series, value func(*answer) float64) stats.Ratio {
	return stats.Compare(s.values(value), base.values(value))
}

// table prints the results, with ratios relative to the first row.
func table(what string, ss []*series) {
	fmt.Printf("%s; %d blocks each\n", what, len(ss[0].blocks))
	t := stats.NewTable("\tper s\tp50 µs\tp99\tp99.9\tCPU client\tnodes\tcalls: " +
		"send\treceive\tpoll\tdatagrams\tmallocs\tGCs\tlongest pause\trate vs first\tp50\tp99")
	for i, s := range ss {
		n := s.sum(func(a *answer) float64 { return float64(a.Committed) })
		calls := func(kind string) float64 {
			return s.sum(func(a *answer) float64 { return float64(a.Calls[kind]) }) / n
		}
		row := fmt.Sprintf("%s\t%.0f\t%.0f\t%.0f\t%.0f\t%.1f\t%.1f\t%.3f\t%.3f\t%.3f\t%.3f\t%.4f\t%.0f\t%.0f\t",
			s.name, s.median(rate), s.median(p50), s.median(p99),
			s.median(func(a *answer) float64 { return a.P999 }),
			s.median(func(a *answer) float64 { return a.Processor }), s.nodesMedian(),
			calls("send"), calls("receive"), calls("poll"), s.sum(func(a *answer) float64 { return float64(a.Sent) })/n,
			s.median(func(a *answer) float64 { return a.Mallocs }), s.sum(func(a *answer) float64 {
				return float64(a.Pauses)
			}),
			s.most(func(a *answer) float64 { return a.PauseMax }))
		if i > 0 {
			row += fmt.Sprintf("%s\t%s\t%s", s.compare(ss[0], rate), s.compare(ss[0], p50), s.compare(ss[0], p99))
		}
		t.Add("%s", row)
	}
	fmt.Println(t)
}
