// Package busy measures logs that all append as fast as they may:
//
//	go run . busy
//
// Each run has fresh nodes and a fresh client process with the default options. Runs with one log
// and with many take turns. A rate counts the records that commit after a second of warming up.
// The last rows time a follower, alone and beside busy logs.
package busy

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/bench/network"
	"github.com/btrlog/btrlog/internal/testkit/stats"
)

// Main runs the subcommand.
func Main(args []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	cfg := cluster.Config{Nodes: 3}
	f := flag.NewFlagSet("busy", flag.ExitOnError)
	cluster.Flag(f, &cfg.Binary)
	f.StringVar(&cfg.Dir, "dir", "/var/tmp", "directory of the nodes and the store")
	length := f.Duration("length", 3*time.Second, "length of a run")
	rounds := f.Int("rounds", 3, "runs of each kind")
	clients := f.Int("clients", 1, "clients over which the logs are spread, at most")
	quick := f.Bool("quick", false, "only 1 and 64 logs, with records of 8 KiB")
	readBack := f.String("readback", "", "measure only the cost of archiving, with the store in this `directory`")
	child := f.Bool("child", false, "serve as the client process")
	mtu := network.Flag(f)
	if err := f.Parse(args); err != nil {
		return err
	}
	if *child {
		return load.Answer(func(p plan) (outcome, error) { return p.run(ctx) })
	}
	if *rounds < 1 || *clients < 1 || *length <= 0 {
		return errors.New("-rounds, -clients and -length must be positive")
	}
	if err := network.Enter(*mtu); err != nil {
		return err
	}
	if *readBack != "" {
		return readBackRows(ctx, cfg, *readBack, *length, *rounds)
	}
	sizes := []int{2 << 10, 8 << 10, 128 << 10}
	counts := []int{1, 8, 64, 512}
	if *quick {
		sizes = []int{8 << 10}
		counts = []int{1, 64}
	}
	var rows stats.Rows
	var peak, failed int64
	for _, size := range sizes {
		rates := make([][]float64, len(counts))
		for range *rounds {
			for i, logs := range counts {
				o, err := measure(ctx, cfg, plan{Logs: logs, Clients: min(logs, *clients), Bytes: size,
					Length: *length})
				if err != nil {
					return err
				}
				fmt.Fprintf(os.Stderr, "%d logs of %d KiB: %.0f MB/s, %d MiB, %d failed calls %s\n",
					logs, size>>10, o.Rate, o.PeakBytes>>20, o.Failed, o.FirstError)
				rates[i] = append(rates[i], o.Rate)
				peak = max(peak, o.PeakBytes)
				failed += o.Failed
			}
		}
		rows.Printed(fmt.Sprintf("MB/s of one log, %d KiB", size>>10), stats.Median(rates[0]))
		for i, logs := range counts[1:] {
			rows.AtLeast(fmt.Sprintf("%d logs over one, %d KiB", logs, size>>10), stats.Compare(rates[i+1], rates[0]),
				0.9, 1)
		}
	}
	rows.None("failed calls", failed)
	rows.AtMost("peak memory of the client process, MiB", stats.Ratio{Ratio: float64(peak >> 20)},
		float64(512**clients), float64(256**clients))
	if err := followRows(ctx, cfg, *length, &rows); err != nil {
		return err
	}
	fmt.Printf("%s\n\n%s", load.Here(cfg.Dir), rows.Table())
	return rows.Missed()
}

func measure(ctx context.Context, cfg cluster.Config, p plan) (o outcome, err error) {
	nodes, err := cluster.Start(cfg)
	if err != nil {
		return o, err
	}
	defer func() { err = errors.Join(err, nodes.Stop()) }()
	return drive(ctx, nodes, p)
}

// drive carries out a plan in a new client process.
func drive(ctx context.Context, nodes *cluster.Cluster, p plan) (o outcome, err error) {
	client, err := load.Start(load.Self(ctx, "busy", "-child"))
	if err != nil {
		return o, err
	}
	defer client.Stop()
	p.Node = nodes.Nodes[0].Address
	err = client.Ask(p, &o)
	return o, err
}
