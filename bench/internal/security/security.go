// Package security measures what authentication, encryption and quotas cost, and checks that they
// work under load. Run it with "make bench-security". It has these parts:
//
//	latency   one append at a time, sealed and plain
//	rate      pipelined appends, sealed and plain
//	tenants   a quiet tenant beside one that exceeds its quota
//	traffic   captures a mixed workload while credentials rotate, and searches it for plain text
//	before    plain appends compared with an older build; it runs only with -before
//
// The command needs root. If any targets are missed, it lists them and exits with code 1.
package security

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/bench/network"
	"github.com/btrlog/btrlog/internal/testkit/stats"
)

type bench struct {
	binary, tmpfs, disk string
	before, cpus        string
	blocks              int
	sizes               []int
	capture             time.Duration
	rows                stats.Rows
}

var parts = []struct {
	name string
	run  func(*bench, context.Context) error
}{
	{"latency", (*bench).latency}, {"rate", (*bench).rate}, {"tenants", (*bench).tenants},
	{"traffic", (*bench).traffic}, {"before", (*bench).older},
}

// Main runs the subcommand.
func Main(args []string) (err error) {
	var b bench
	var names []string
	for _, p := range parts {
		names = append(names, p.name)
	}
	f := flag.NewFlagSet("security", flag.ExitOnError)
	cluster.Flag(f, &b.binary)
	f.StringVar(&b.tmpfs, "tmpfs", "/dev/shm", "directory on a tmpfs with 6 GB of free space")
	f.StringVar(&b.disk, "disk", os.TempDir(), "directory on the disk to measure")
	f.StringVar(&b.before, "before", "",
		"directory with older builds of btrlog and of this program, named btrlog and load")
	f.StringVar(&b.cpus, "client-cpus", load.LastCPU(), `CPUs for the client processes, such as 1, or "all"`)
	f.IntVar(&b.blocks, "blocks", 24, "blocks on each side of a comparison")
	f.DurationVar(&b.capture, "capture", 10*time.Minute, "length of the part traffic")
	sizes := f.String("bytes", "128,2000,8192", "comma-separated record sizes for the parts latency, rate and before")
	only := f.String("only", strings.Join(names, ","), "comma-separated parts to run")
	asJSON := f.Bool("json", false, "print the result as one JSON object")
	mtu := network.Flag(f)
	if err := f.Parse(args); err != nil {
		return err
	}
	chosen := strings.Split(*only, ",")
	for _, name := range chosen {
		if !slices.Contains(names, name) {
			return fmt.Errorf("-only: there is no part %q; use %s", name, strings.Join(names, ", "))
		}
	}
	for word := range strings.SplitSeq(*sizes, ",") {
		size, err := strconv.Atoi(word)
		if err != nil || size < 1 || size > btrlog.MaxRecordBytes {
			return fmt.Errorf("-bytes: %q is not the size of a record", word)
		}
		b.sizes = append(b.sizes, size)
	}
	if b.blocks < 1 || b.capture < leastCapture {
		return fmt.Errorf("-blocks must be positive, and -capture must be at least %v", leastCapture)
	}
	if *mtu == 0 && slices.Contains(chosen, "traffic") {
		return errors.New("the part traffic captures all packets, so it needs its own namespace; do not use -mtu 0")
	}
	if err := network.Enter(*mtu); err != nil {
		return err
	}
	if err := cluster.Build(&b.binary); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	machine := load.Here(b.disk)
	for _, p := range parts {
		if err == nil && slices.Contains(chosen, p.name) {
			if err = p.run(&b, ctx); err != nil {
				err = fmt.Errorf("%s: %w", p.name, err)
			}
		}
	}
	return errors.Join(err, b.print(machine, *asJSON), b.rows.Missed()) // keep partial results after an error
}

func (b *bench) print(m load.Machine, asJSON bool) error {
	if asJSON {
		return json.NewEncoder(os.Stdout).Encode(struct {
			load.Machine
			Rows stats.Rows `json:"rows"`
		}{m, b.rows})
	}
	fmt.Printf("\n%s\n\n%s", m, b.rows.Table())
	return nil
}

// note prints progress and details.
func note(format string, args ...any) { fmt.Fprintf(os.Stderr, format+"\n", args...) }

// turns calls block for each of n sides in turn, and returns each side's values. The first round
// is a warm-up. The order reverses in each round, so that no side always follows the same one.
func (b *bench) turns(ctx context.Context, n int, block func(side int) (float64, error)) ([][]float64, error) {
	values := make([][]float64, n)
	for round := range b.blocks + 1 {
		for side := range n {
			if round%2 == 1 {
				side = n - 1 - side
			}
			v, err := block(side)
			if err = errors.Join(err, context.Cause(ctx)); err != nil {
				return nil, err
			}
			if round > 0 {
				values[side] = append(values[side], v)
			}
		}
	}
	return values, nil
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return context.Cause(ctx)
}
