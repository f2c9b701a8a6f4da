// Package overlap measures overlapped writes. Each engine has a cluster of its own, and the
// clusters take turns.
//
// The first rows add a delay to each write of nodes on tmpfs. They compare the median latency of
// Poisson arrivals with that of a lone append, whose caller waits for each commit. Three nodes and
// their client also queue for the cores of a small machine, which one node does not. The other rows
// add no delay, and show what the default engine costs or gains against the plain one.
package overlap

import (
	"errors"
	"flag"
	"fmt"
	"time"

	"github.com/btrlog/btrlog/internal/node/engine"
	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/bench/network"
	"github.com/btrlog/btrlog/lab/loadgen"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

const (
	recordBytes = 128
	loneAppends = 300
	leastLength = 500 * time.Millisecond // one interval of the generator
)

type options struct {
	cfg    cluster.Config
	rounds int
	length time.Duration
}

// Main runs the subcommand.
func Main(args []string) error {
	var o options
	f := flag.NewFlagSet("overlap", flag.ExitOnError)
	cluster.Flag(f, &o.cfg.Binary)
	f.IntVar(&o.rounds, "rounds", 7, "runs of each kind")
	f.DurationVar(&o.length, "length", leastLength, "length of a run")
	delay := f.Duration("delay", 500*time.Microsecond, "added to each write; 0 skips those rows")
	rate := f.Float64("rate", 4000, "appends per second")
	heavy := f.Float64("heavy", 100_000, "appends per second under load")
	tmpfs := f.String("tmpfs", "/dev/shm", "directory on a tmpfs")
	disk := f.String("disk", "/var/tmp", "directory on a disk; empty skips the rows without a delay")
	mtu := network.Flag(f)
	if err := f.Parse(args); err != nil {
		return err
	}
	if o.rounds < 1 || o.length < leastLength || *rate <= 0 || *heavy <= 0 || *delay < 0 {
		return errors.New("-rounds, -rate and -heavy must be positive, -length at least 500ms, and -delay not negative")
	}
	if err := network.Enter(*mtu); err != nil {
		return err
	}
	var rows stats.Rows
	if *delay > 0 {
		for _, o.cfg.Nodes = range []int{1, 3} {
			if err := o.delayedRows(&rows, *tmpfs, *delay, *rate); err != nil {
				return err
			}
		}
	}
	if *disk != "" {
		for _, dir := range []string{*tmpfs, *disk} {
			if err := o.defaultRows(&rows, dir, *rate, *heavy); err != nil {
				return err
			}
		}
	}
	fmt.Printf("%s\n\n%s", load.Here(*tmpfs), rows.Table())
	return rows.Missed()
}

func (o options) delayedRows(rows *stats.Rows, dir string, delay time.Duration, rate float64) error {
	o.cfg.Dir = dir
	o.cfg.Delay = delay
	kinds := []engine.Kind{engine.Plain, engine.Threads, engine.URing, engine.Auto}
	all, err := o.measure(kinds, rate)
	if err != nil {
		return err
	}
	for i, s := range all {
		r := stats.Compare(s.p50[0], s.lone)
		what := fmt.Sprintf("%d node(s), %v per write, %s: p50 at %.0f/s over a lone append, %.0f over %.0f µs",
			o.cfg.Nodes, delay, kinds[i], rate, r.A, r.B)
		if kinds[i] == engine.Plain {
			rows.Printed(what, r.Ratio)
		} else {
			rows.AtMost(what, r, 1.15, 1.05)
		}
	}
	return nil
}

func (o options) defaultRows(rows *stats.Rows, dir string, rates ...float64) error {
	o.cfg.Dir = dir
	o.cfg.Nodes = 3
	all, err := o.measure([]engine.Kind{engine.Auto, engine.Plain}, rates...)
	if err != nil {
		return err
	}
	add := func(what string, auto, plain []float64) {
		r := stats.Compare(auto, plain)
		rows.AtMost(fmt.Sprintf("%s, auto over plain: %s, %.1f over %.1f µs", dir, what, r.A, r.B), r, 0, 1.05)
	}
	add("lone append", all[0].lone, all[1].lone)
	for i, rate := range rates {
		add(fmt.Sprintf("p50 at %.0f/s", rate), all[0].p50[i], all[1].p50[i])
		add(fmt.Sprintf("nodes' CPU per append at %.0f/s", rate), all[0].cpu[i], all[1].cpu[i])
	}
	return nil
}

// subject is the cluster of one engine, with a sample in microseconds from each round.
type subject struct {
	nodes    *cluster.Cluster
	client   *load.Client
	lone     []float64
	p50, cpu [][]float64 // by rate
}

func (o options) measure(kinds []engine.Kind, rates ...float64) (all []*subject, err error) {
	for _, kind := range kinds {
		s := &subject{p50: make([][]float64, len(rates)), cpu: make([][]float64, len(rates))}
		o.cfg.Engine = kind
		if s.nodes, err = cluster.Start(o.cfg); err != nil {
			return nil, err
		}
		defer func() { err = errors.Join(err, s.nodes.Stop()) }()
		if s.client, err = s.nodes.Client("", "wal", o.cfg.Nodes/2+1, "disk"); err != nil {
			return nil, err
		}
		defer s.client.Stop()
		if err := s.client.Open(1); err != nil {
			return nil, err
		}
		all = append(all, s)
	}
	for round := range o.rounds {
		for _, s := range all {
			if err := s.round(uint64(round), o.length, rates); err != nil {
				return nil, err
			}
		}
	}
	return all, nil
}

func (s *subject) round(seed uint64, length time.Duration, rates []float64) error {
	took, err := s.client.Closed(loneAppends, recordBytes)
	if err != nil {
		return err
	}
	s.lone = append(s.lone, float64(stats.Median(took))/1e3)
	for i, rate := range rates {
		before := s.nodes.CPUTime()
		p, err := s.client.Run(loadgen.Plan{Rate: rate, Logs: 1, RecordBytes: recordBytes, Length: length, Seed: seed})
		if err != nil {
			return err
		}
		if p.Failed > 0 || p.Completed == 0 {
			return fmt.Errorf("%d of %d appends completed: %s", p.Completed, p.Offered, p.FirstErr)
		}
		s.p50[i] = append(s.p50[i], p.P50)
		s.cpu[i] = append(s.cpu[i], float64(s.nodes.CPUTime()-before)/1e3/float64(p.Completed))
	}
	return nil
}
