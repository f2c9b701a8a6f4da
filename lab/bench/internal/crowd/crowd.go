// Package crowd measures many clients that append as fast as they may, and what they cost a
// database's commit:
//
//	go run . crowd
//
// Each client is a process with the default options, and all of them start at the same moment. Each
// run has fresh nodes. The rows about rates compare a crowd with one log. The rows about latency
// time a lone commit beside a crowd. Their control is the same commit to a second, idle cluster on
// the same cores and disk, which shows what the machine allows. The last rows show whether
// archiving keeps up with a crowd, and on a distant object store.
package crowd

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/bench/network"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

// logsEach is the number of logs of each client in a crowd.
const logsEach = 8

type bench struct {
	nodes  cluster.Config
	length time.Duration
	rounds int
	rows   stats.Rows
	failed int64
}

// Main runs the subcommand.
func Main(args []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	b := bench{nodes: cluster.Config{Nodes: 3}}
	f := flag.NewFlagSet("crowd", flag.ExitOnError)
	cluster.Flag(f, &b.nodes.Binary)
	f.StringVar(&b.nodes.Dir, "dir", "/var/tmp", "directory of the nodes and the store")
	f.DurationVar(&b.length, "length", 30*time.Second, "length of a run; 4 times that for store, 6 for archived")
	f.IntVar(&b.rounds, "rounds", 1, "runs of each kind")
	only := f.String("only", "rates,latency,archived,store", "the rows: rates, latency, archived or store")
	clients := f.Int("clients", 0, "make only one run, with this many clients, to profile it")
	logs := f.Int("logs", logsEach, "with -clients: the logs of each client")
	bytes := f.Int("bytes", 8<<10, "with -clients: the size of a record")
	mtu := network.Flag(f)
	if err := f.Parse(args); err != nil {
		return err
	}
	if b.rounds < 1 || b.length <= 0 {
		return errors.New("-rounds and -length must be positive")
	}
	if err := network.Enter(*mtu); err != nil {
		return err
	}
	if *clients > 0 {
		_, err := b.measure(ctx, plan{clients: *clients, logs: *logs, bytes: *bytes,
			lone: *only == "latency", archived: *only == "archived"})
		return err
	}
	machine := load.Here(b.nodes.Dir)
	if strings.Contains(*only, "rates") {
		for _, size := range []int{2 << 10, 8 << 10} {
			if err := b.rateRows(ctx, size); err != nil {
				return err
			}
		}
	}
	if strings.Contains(*only, "latency") {
		for _, clients := range []int{1, 8, 32} {
			if err := b.latencyRows(ctx, clients); err != nil {
				return err
			}
		}
	}
	if strings.Contains(*only, "archived") {
		if err := b.archivedRows(ctx); err != nil {
			return err
		}
	}
	if strings.Contains(*only, "store") {
		if err := b.storeRows(ctx); err != nil {
			return err
		}
	}
	b.rows.None("failed calls", b.failed)
	fmt.Printf("%s\n\n%s", machine, b.rows.Table())
	return b.rows.Missed()
}

// measure makes one run, and reports it as progress.
func (b *bench) measure(ctx context.Context, p plan) (outcome, error) {
	p.length = b.length
	return b.measureOn(ctx, b.nodes, p)
}

func (b *bench) measureOn(ctx context.Context, nodes cluster.Config, p plan) (outcome, error) {
	o, err := p.run(ctx, nodes)
	if err != nil {
		return o, err
	}
	b.failed += o.failed
	fmt.Fprintf(os.Stderr, "%d clients with %d logs of %d KiB: %v\n", p.clients, p.logs, p.bytes>>10, o)
	return o, nil
}

func (b *bench) rateRows(ctx context.Context, size int) error {
	for _, clients := range []int{8, 32, 128} {
		var alone, together, slowest []float64
		var peak int64
		for range b.rounds {
			one, err := b.measure(ctx, plan{clients: 1, logs: 1, bytes: size})
			if err != nil {
				return err
			}
			many, err := b.measure(ctx, plan{clients: clients, logs: logsEach, bytes: size})
			if err != nil {
				return err
			}
			alone = append(alone, one.rate)
			together = append(together, many.rate)
			slowest = append(slowest, many.slowest)
			peak = max(peak, many.nodePeak)
		}
		what := fmt.Sprintf("%d clients, %d KiB: ", clients, size>>10)
		rate := stats.Compare(together, alone)
		b.rows.AtLeast(what+fmt.Sprintf("%.0f MB/s over %.0f of one log", rate.A, rate.B), rate, 0.85, 1)
		b.rows.AtLeast(what+"the slowest client's share", stats.Ratio{Ratio: stats.Median(slowest)}, 0.5, 0.8)
		b.rows.AtMost(what+"a node's peak memory, MiB", stats.Ratio{Ratio: float64(peak >> 20)}, 768, 512)
	}
	return nil
}

func (b *bench) latencyRows(ctx context.Context, clients int) error {
	p := plan{clients: clients, logs: logsEach, bytes: 8 << 10, lone: true}
	if clients == 1 {
		p.logs = 1
	}
	var all timings
	for range b.rounds {
		o, err := b.measure(ctx, p)
		if err != nil {
			return err
		}
		all.Crowded = append(all.Crowded, o.lone.Crowded...)
		all.Control = append(all.Control, o.lone.Control...)
	}
	if len(all.Control) == 0 {
		return fmt.Errorf("no lone commit has succeeded beside %d clients", clients)
	}
	for _, row := range []struct{ quantile, must float64 }{{0.5, 2}, {0.99, 3}} {
		crowded := stats.At(all.Crowded, row.quantile).Seconds() * 1000
		control := stats.At(all.Control, row.quantile).Seconds() * 1000
		what := fmt.Sprintf("p%.0f of a lone commit beside %d clients: %.1f ms over %.1f of the control",
			100*row.quantile, clients, crowded, control)
		b.rows.AtMost(what, stats.Ratio{Ratio: crowded / control}, row.must, 1.2)
	}
	return nil
}
