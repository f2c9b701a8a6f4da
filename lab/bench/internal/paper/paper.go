// Package paper reproduces the figures of the BtrLog paper on this machine. It draws them in
// .cache/figures, and writes paper.json. Run it in the bench directory:
//
//	go run . paper
//	go run . paper -quick -only failure
//
// The experiments are:
//   - load (figure 6) gradually adds logs, whose appends arrive as a Poisson process. It measures
//     latency every half second.
//   - failure (figure 7) kills and restarts one node under load.
//   - quorum (figure 8) compares write quorums of 2 and 3, with and without disk jitter.
//   - zones compares latency with and without an injected network delay.
//   - ssd compares memory durability with disk durability, with one append in flight.
//   - cost varies the number of logs, record size, batch size, append window and number of nodes.
//
// The nodes and the client are separate processes on one machine. In open-loop runs, the client is
// pinned to the last CPU. Figures 7 and 8 need independent disks, so they use tmpfs with seeded
// random delays. The report states the distribution of those delays.
package paper

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/figure"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/bench/network"
	"github.com/btrlog/btrlog/lab/loadgen"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

type options struct {
	binary, disk, tmpfs, cpus, only, out string
	figures                              figure.Dir
	quick, check                         bool
	seed                                 uint64
	rate, peak                           float64
	blocks                               int
	length                               time.Duration
	jitter                               cluster.Jitter
	began                                time.Time
}

// part is one of the figures.
type part struct {
	name string
	run  func(*options, *report) error
}

var parts = []part{
	{"load", (*options).loadFigure},
	{"failure", (*options).failureFigure},
	{"quorum", (*options).quorumFigure},
	{"zones", (*options).zonesFigure},
	{"ssd", (*options).ssdFigure},
	{"cost", (*options).costFigure},
}

// Main runs the subcommand.
func Main(args []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	var o options
	var names []string
	for _, p := range parts {
		names = append(names, p.name)
	}
	f := flag.NewFlagSet("paper", flag.ExitOnError)
	cluster.Flag(f, &o.binary)
	f.StringVar(&o.disk, "disk", os.TempDir(), "directory on the disk that is measured")
	f.StringVar(&o.tmpfs, "tmpfs", "/dev/shm", "directory on a tmpfs")
	f.StringVar(&o.cpus, "client-cpus", load.LastCPU(),
		"CPUs to pin open-loop clients to, such as 1; all disables pinning")
	f.StringVar(&o.only, "only", strings.Join(names, ","), "comma-separated experiments to run")
	f.Float64Var(&o.rate, "rate", 400,
		"appends per second for failure, quorum and zones; must be sustainable with the injected delays")
	f.Float64Var(&o.peak, "peak", 60000, "final appends per second of the load experiment")
	f.IntVar(&o.blocks, "blocks", 20, "number of blocks per workload")
	f.DurationVar(&o.length, "length", 5*time.Second,
		"length of a block; the load and failure experiments each last six blocks")
	f.Uint64Var(&o.seed, "seed", 1, "seed of arrivals and delays")
	f.DurationVar(&o.jitter.Mean, "jitter", 300*time.Microsecond,
		"mean of the exponentially distributed delay injected into each device")
	f.Float64Var(&o.jitter.StallChance, "stall-chance", 0.01, "chance of an injected stall")
	f.DurationVar(&o.jitter.StallLeast, "stall-least", 2*time.Millisecond, "shortest injected stall")
	f.DurationVar(&o.jitter.StallMax, "stall-most", 8*time.Millisecond, "longest injected stall")
	f.BoolVar(&o.quick, "quick", false, "run a short smoke test; the results are not meaningful")
	f.BoolVar(&o.check, "check", false, "fail if a target is missed")
	f.StringVar(&o.out, "json", "paper.json", "output file for the JSON results")
	f.StringVar((*string)(&o.figures), "figures", load.InCheckout(".cache/figures"), "directory for the figures")
	mtu := network.Flag(f)
	if err := f.Parse(args); err != nil {
		return err
	}
	if err := network.Enter(*mtu); err != nil {
		return err
	}
	if o.quick {
		o.blocks, o.length = 3, time.Second
	}
	chosen := strings.Split(o.only, ",")
	for _, c := range chosen {
		if !slices.Contains(names, c) {
			return fmt.Errorf("-only %s: there are %s", c, strings.Join(names, ", "))
		}
	}
	o.jitter.Seed, o.began = o.seed, time.Now()
	return o.measure(ctx, chosen)
}

func (o *options) say(format string, a ...any) {
	fmt.Fprintf(os.Stderr, "%v "+format+"\n", append([]any{time.Since(o.began).Round(time.Second)}, a...)...)
}

func (o *options) measure(ctx context.Context, chosen []string) error {
	if err := cluster.Build(&o.binary); err != nil {
		return err
	}
	if err := os.MkdirAll(string(o.figures), 0o755); err != nil {
		return err
	}
	r := &report{Machine: load.Here(o.disk), Seed: o.seed, Jitter: o.jitter.String(), ClientCPUs: o.cpus,
		summary: stats.NewTable("experiment\tp50\tp99")}
	for _, p := range parts {
		if !slices.Contains(chosen, p.name) {
			continue
		}
		o.say("%s", p.name)
		if err := p.run(o, r); err != nil {
			return fmt.Errorf("%s: %w", p.name, err)
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
	r.Minutes = time.Since(o.began).Minutes()
	if err := load.WriteJSON(o.out, r); err != nil {
		return err
	}
	fmt.Printf("%s\n\n%s\n%s\n", r.conditions(), r.summary, r.Rows.Table())
	if len(r.Cost) > 0 {
		fmt.Println(r.costs())
	}
	if err := r.result().Save(); err != nil {
		return err
	}
	if o.check {
		return r.Rows.Missed()
	}
	return nil
}

// cluster starts the nodes, runs f and stops them again.
func (o *options) cluster(cfg cluster.Config, f func(*cluster.Cluster) error) (err error) {
	cfg.Binary = cmp.Or(cfg.Binary, o.binary)
	c, err := cluster.Start(cfg)
	if err != nil {
		return err
	}
	defer func() {
		if e := c.Stop(); err == nil {
			err = e
		}
	}()
	return f(c)
}

func (o *options) plan(seed uint64) loadgen.Plan {
	return loadgen.Plan{Rate: o.rate, Logs: 4, RecordBytes: 128, Warmup: o.length / 5, Length: o.length, Seed: seed}
}
