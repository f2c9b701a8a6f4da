// Package release compares this checkout with the last release:
//
//	go run . release
//
// Each side has its own three nodes and its own client process, which appends to one log. The sides
// take turns in blocks, after one block each to warm up. Between two blocks of large records, the
// nodes finish archiving.
package release

import (
	"errors"
	"flag"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/bench/network"
	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/stats"
)

// rateBlock is so long that archiving is on the clock. In a block of two seconds, nodes whose
// archiving lags have the disk to themselves, and catch up in the pause.
const rateBlock = 8 * time.Second

const smallBlock = 50 * time.Millisecond

// programs are one side of the comparison.
type programs struct{ source, node, client string }

// block and outcome are those of the client program.
type block struct {
	Task                     string
	Bytes, InFlight, Records int
	Length                   time.Duration
}

type outcome struct {
	Records   int
	Took, P50 time.Duration
}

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
	dir := f.String("dir", "/var/tmp", "directory of the nodes and the store, for large records")
	only := f.String("only", "small,flood,large", "the parts to run")
	rounds := f.Int("rounds", 4, "floods, and blocks of large records; there are eight times as many of small ones")
	mtu := network.Flag(f)
	if err := f.Parse(args); err != nil {
		return err
	}
	if *rounds < 1 || (old.source == "") != (old.node == "") {
		return errors.New("-rounds must be positive, and -old-source and -old-btrlog need each other")
	}
	// The builds may download modules, so they come before the namespace.
	if err := errors.Join(old.findRelease(), old.buildClient(), now.buildClient()); err != nil {
		return err
	}
	if err := network.Enter(*mtu); err != nil {
		return err
	}
	var rows stats.Rows
	sides := [2]programs{now, old}
	if strings.Contains(*only, "small") {
		if err := smallRows(sides, 8**rounds, &rows); err != nil {
			return err
		}
	}
	if strings.Contains(*only, "flood") {
		if err := floodRows(sides, *rounds, &rows); err != nil {
			return err
		}
	}
	if strings.Contains(*only, "large") {
		if err := largeRows(sides, *dir, *rounds, &rows); err != nil {
			return err
		}
	}
	fmt.Printf("%s\n\nRelative to %s:\n%s", load.Here(*dir), old.source, rows.Table())
	return rows.Missed()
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
			Target: filepath.Join(root, "bench/internal/release/client/main.go")})
	}
	return err
}

func smallRows(sides [2]programs, rounds int, rows *stats.Rows) error {
	for _, inFlight := range []int{1, 4, 16, 64} {
		c, err := compare(sides, "/dev/shm", rounds, block{Bytes: 128, InFlight: inFlight, Length: smallBlock})
		if err != nil {
			return err
		}
		if inFlight == 1 {
			p50 := c.ratio(func(s sample) float64 { return s.P50.Seconds() * 1e6 })
			rows.AtMost(fmt.Sprintf("p50 of a lone append on tmpfs: %.0f over %.0f µs", p50.A, p50.B), p50, 1.05, 0.85)
		}
		c.cpuRows(fmt.Sprintf("%d of 128 bytes in flight", inFlight), rows)
	}
	return nil
}

func largeRows(sides [2]programs, dir string, rounds int, rows *stats.Rows) error {
	for _, size := range []int{128, 8 << 10, 1 << 20} {
		c, err := compare(sides, dir, rounds, block{Bytes: size, Length: rateBlock})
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
