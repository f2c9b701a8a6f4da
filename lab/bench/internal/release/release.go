// Package release compares this checkout with the last release:
//
//	go run . release
//
// Each side has its own three nodes and its own client process, which appends to one log. The sides
// take turns in blocks, after one block each to warm up. Between two blocks of large records, the
// nodes finish archiving.
//
// The parts "reads", "followers", "restart", "appenders" and "window" mostly compare two uses of
// this checkout, again in turns. Their nodes are on disk, and their store is in memory behind a
// proxy that can delay each request.
package release

import (
	"errors"
	"flag"
	"fmt"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/bench/network"
	"github.com/btrlog/btrlog/lab/rig/realdata"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

// rateBlock is so long that archiving is on the clock. In a block of two seconds, nodes whose
// archiving lags have the disk to themselves, and catch up in the pause.
const rateBlock = 8 * time.Second

const smallBlock = 50 * time.Millisecond

// programs are one side of the comparison.
type programs struct{ source, node, client string }

// block and outcome are those of the client program.
type block struct {
	Task                       string
	Log                        string `json:",omitempty"`
	Options                    btrlog.LogOptions
	Sizes                      []int
	InFlight, Records, Callers int
	To                         int
	Length                     time.Duration
}

type outcome struct {
	Records   int
	Took, P50 time.Duration
}

func (o outcome) rate() float64 { return float64(o.Records) / o.Took.Seconds() }

// sample is a block's outcome, and the CPU time that it took.
type sample struct {
	outcome
	client, nodes time.Duration
}

// Main runs the subcommand.
func Main(args []string) error {
	var now, old programs
	f := flag.NewFlagSet("release", flag.ExitOnError)
	cluster.Flag(f, &now.node)
	f.StringVar(&old.source, "old-source", "", "checkout to compare with, instead of the last release")
	f.StringVar(&old.node, "old-btrlog", "", "the command of -old-source")
	dir := f.String("dir", "/var/tmp", "directory of the nodes and the store, on the disk to measure")
	only := f.String("only", "small,flood,large,reads,followers,restart,appenders,window", "the parts to run")
	rounds := f.Int("rounds", 4, "floods, and blocks of large records; there are several times as many short blocks")
	sizes := realdata.Sizes{128}
	f.Var(&sizes, "bytes", realdata.SizesUsage+"; the parts flood and large have their own")
	mtu := network.Flag(f)
	if err := f.Parse(args); err != nil {
		return err
	}
	if *rounds < 1 || (old.source == "") != (old.node == "") {
		return errors.New("-rounds must be positive, and -old-source and -old-btrlog need each other")
	}
	var rows stats.Rows
	u := uses{dir: *dir, rounds: *rounds, sizes: sizes, rows: &rows}
	parts := map[string]func() error{
		"small":     func() error { return smallRows(u.sides, 8**rounds, sizes, &rows) },
		"flood":     func() error { return floodRows(u.sides, *rounds, &rows) },
		"large":     func() error { return largeRows(u.sides, *dir, *rounds, &rows) },
		"reads":     u.part(u.readRows),
		"followers": u.part(u.followerRows),
		"restart":   u.part(u.restartRows),
		"appenders": u.part(u.appenderRows),
		"window":    u.part(u.windowRows),
	}
	for _, name := range input.List(*only) {
		if parts[name] == nil {
			return fmt.Errorf("-only: there is no part %q; the parts are %s", name, f.Lookup("only").DefValue)
		}
	}
	// The builds may download modules, so they come before the namespace.
	if err := errors.Join(old.findRelease(), old.buildClient(), now.buildClient()); err != nil {
		return err
	}
	if err := network.Enter(*mtu); err != nil {
		return err
	}
	u.sides = [2]programs{now, old}
	var failures []error // a part that fails must not cost the figures of the others
	for _, name := range input.List(*only) {
		if err := parts[name](); err != nil {
			failures = append(failures, fmt.Errorf("%s: %w", name, err))
		}
	}
	fmt.Printf("%s\n\nThe last release is %s, and -bytes is %s.\n%s", load.Here(*dir), old.source, sizes, rows.Table())
	return errors.Join(append(failures, rows.Missed())...)
}

func (p *programs) findRelease() error {
	if p.source != "" {
		return nil
	}
	releases, err := build.Releases()
	if err == nil {
		p.source, p.node, err = releases[len(releases)-1].Build()
	}
	return err
}

func (p *programs) buildClient() error {
	root, err := build.Root()
	if err == nil {
		p.client, err = build.Binary(build.Options{Source: p.source, Module: ".",
			Target: filepath.Join(root, "lab/bench/internal/release/client/main.go")})
	}
	return err
}

func smallRows(sides [2]programs, rounds int, sizes realdata.Sizes, rows *stats.Rows) error {
	for _, inFlight := range []int{1, 4, 16, 64} {
		c, err := compare(sides, "/dev/shm", rounds, block{Sizes: sizes, InFlight: inFlight, Length: smallBlock})
		if err != nil {
			return err
		}
		if inFlight == 1 {
			p50 := c.ratio(func(s sample) float64 { return s.P50.Seconds() * 1e6 })
			rows.AtMost(fmt.Sprintf("p50 of a lone append on tmpfs: %.0f over %.0f µs", p50.A, p50.B), p50, 1.05, 0.85)
		}
		c.cpuRows(fmt.Sprintf("%d in flight", inFlight), rows)
	}
	return nil
}

func largeRows(sides [2]programs, dir string, rounds int, rows *stats.Rows) error {
	for _, size := range []int{128, 8 << 10, 1 << 20} {
		c, err := compare(sides, dir, rounds, block{Sizes: []int{size}, Length: rateBlock})
		if err != nil {
			return err
		}
		rate := c.ratio(func(s sample) float64 { return float64(s.Records*size) / 1e6 / s.Took.Seconds() })
		rows.AtLeast(fmt.Sprintf("one log, %d bytes: %.0f over %.0f MB/s", size, rate.A, rate.B), rate, 0.95, 1.5)
		cost := c.ratio(func(s sample) float64 { return float64(s.client+s.nodes) / float64(s.Records*size) })
		what := fmt.Sprintf("CPU time per byte, %d bytes: %.1f over %.1f ns", size, cost.A, cost.B)
		rows.AtMost(what, cost, 0, 0)
	}
	return nil
}

// comparison holds the samples of both sides.
type comparison [2][]sample

func (c comparison) ratio(of func(sample) float64) stats.Ratio { return ratioOf(c, of) }

// ratioOf compares one figure of both sides' samples.
func ratioOf[S any](sides [2][]S, of func(S) float64) stats.Ratio {
	var values [2][]float64
	for i, samples := range sides {
		for _, s := range samples {
			values[i] = append(values[i], of(s))
		}
	}
	return stats.Compare(values[0], values[1])
}

func (c comparison) cpuRows(what string, rows *stats.Rows) {
	rows.AtMost("client's CPU time per append, "+what,
		c.ratio(func(s sample) float64 { return float64(s.client) / float64(s.Records) }), 0, 0)
	rows.AtMost("nodes' CPU time per append, "+what,
		c.ratio(func(s sample) float64 { return float64(s.nodes) / float64(s.Records) }), 0, 0)
}

// compare measures with two pairs of clusters, and lets each side come first in one. On a shared
// disk, the order alone can make a difference of a fifth.
func compare(sides [2]programs, dir string, rounds int, b block) (comparison, error) {
	half := (rounds + 1) / 2
	first, err := takeTurns(sides, dir, half, b)
	if err != nil {
		return first, err
	}
	second, err := takeTurns([2]programs{sides[1], sides[0]}, dir, half, b)
	return comparison{append(first[0], second[1]...), append(first[1], second[0]...)}, err
}

func takeTurns(sides [2]programs, dir string, rounds int, b block) (c comparison, err error) {
	var nodes [2]*cluster.Cluster
	var clients [2]*load.Process
	for i, p := range sides {
		if nodes[i], err = cluster.Start(cluster.Config{Binary: p.node, Dir: dir, Nodes: 3}); err != nil {
			return c, err
		}
		defer func() { err = errors.Join(err, nodes[i].Stop()) }()
		if clients[i], err = load.Start(exec.Command(p.client, nodes[i].Nodes[0].Address)); err != nil {
			return c, err
		}
		defer clients[i].Stop()
	}
	for round := range rounds + 1 {
		for i := range sides {
			client := clients[i].CPUTime()
			all := nodes[i].CPUTime()
			var o outcome
			if err := clients[i].Ask(b, &o); err != nil {
				return c, err
			}
			if b.InFlight == 0 {
				if err := nodes[i].Rest(200*time.Millisecond, 20*time.Millisecond); err != nil {
					return c, err
				}
			}
			if round > 0 {
				c[i] = append(c[i], sample{o, clients[i].CPUTime() - client, nodes[i].CPUTime() - all})
			}
		}
	}
	return c, nil
}
