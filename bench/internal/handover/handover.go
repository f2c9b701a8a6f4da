// Package handover measures how nodes separate two busy logs that share one of their two shards:
//
//	go run . handover
//
// Each run has fresh nodes with the default policy, so all three hand a log over at about the same
// time. Each writer commits one group of records after the other. The pause is the longest such
// commit from a second before the first handover ends until half a second after the last. The
// control is the longest commit in as much time afterwards.
package handover

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/bench/network"
	"github.com/btrlog/btrlog/internal/node/balance"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/realdata"
	"github.com/btrlog/btrlog/internal/testkit/stats"
)

const (
	before, after = time.Second, time.Second / 2
	giveUp        = 15 * time.Second
	pollEvery     = 100 * time.Millisecond
)

// group is what a writer appends before each Sync.
type group struct{ records, bytes int }

type outcome struct{ until, pause, control time.Duration }

// Main runs the subcommand.
func Main(args []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	cfg := cluster.Config{Nodes: 3, Flags: []string{"--shards", "2"}}
	f := flag.NewFlagSet("handover", flag.ExitOnError)
	cluster.Flag(f, &cfg.Binary)
	f.StringVar(&cfg.Dir, "dir", "/var/tmp", "directory of the nodes and the store")
	rounds := f.Int("rounds", 3, "runs of each kind")
	mtu := network.Flag(f)
	if err := f.Parse(args); err != nil {
		return err
	}
	if *rounds < 1 {
		return errors.New("-rounds must be positive")
	}
	if err := network.Enter(*mtu); err != nil {
		return err
	}
	groups := [...]group{{1, 128}, {16, 8 << 10}}
	var until, pause, control [len(groups)][]float64
	for range *rounds {
		for i, g := range groups {
			o, err := measure(ctx, cfg, g)
			if err != nil {
				return err
			}
			fmt.Fprintf(os.Stderr, "%d × %d B: after %v, pause %v, control %v\n", g.records, g.bytes, o.until, o.pause,
				o.control)
			until[i] = append(until[i], o.until.Seconds())
			pause[i] = append(pause[i], 1000*o.pause.Seconds())
			control[i] = append(control[i], 1000*o.control.Seconds())
		}
	}
	var rows stats.Rows
	for i, g := range groups {
		name := fmt.Sprintf("%d × %d B, worst run: ", g.records, g.bytes)
		rows.AtMost(name+"seconds until all nodes have handed over", stats.Ratio{Ratio: slices.Max(until[i])}, 10, 0)
		rows.AtMost(name+"longest pause, ms", stats.Ratio{Ratio: slices.Max(pause[i])}, 50, 0)
		rows.Printed(name+"longest pause without a handover, ms", slices.Max(control[i]))
	}
	fmt.Printf("%s\n\n%s", load.Here(cfg.Dir), rows.Table())
	return rows.Missed()
}

func measure(ctx context.Context, cfg cluster.Config, g group) (o outcome, err error) {
	nodes, err := cluster.Start(cfg)
	if err != nil {
		return o, err
	}
	defer func() { err = errors.Join(err, nodes.Stop()) }()
	client, err := btrlog.Connect(ctx, btrlog.Config{Nodes: nodes.Addresses()})
	if err != nil {
		return o, err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	writers, err := neighbours(ctx, client)
	if err != nil {
		return o, err
	}
	var stop atomic.Bool
	var wg sync.WaitGroup
	commits := make([][]time.Time, len(writers))
	errs := make([]error, len(writers))
	began := time.Now()
	for i, w := range writers {
		wg.Go(func() { commits[i], errs[i] = g.write(ctx, w, &stop) })
	}
	first, last, err := await(ctx, nodes.Addresses())
	from, to := first.Add(-before), last.Add(after)
	if err == nil {
		time.Sleep(after + to.Sub(from))
	}
	stop.Store(true)
	wg.Wait()
	return outcome{last.Sub(began), longestGap(commits, from, to), longestGap(commits, to, time.Now())},
		errors.Join(append(errs, err)...)
}

// neighbours opens two logs that the hash places in shard 0.
func neighbours(ctx context.Context, client *btrlog.Client) (writers []*btrlog.Writer, err error) {
	for i := 0; len(writers) < 2; i++ {
		info, err := client.Create(ctx, fmt.Sprint("log", i), btrlog.LogOptions{})
		if err != nil {
			return nil, err
		}
		if balance.Home(protocol.LogID(info.ID), 2) != 0 {
			continue
		}
		w, err := client.OpenWriter(ctx, info.Name, btrlog.WriterOptions{})
		if err != nil {
			return nil, err
		}
		writers = append(writers, w)
	}
	return writers, nil
}

// write commits groups until it is stopped, and returns the times of the commits.
func (g group) write(ctx context.Context, w *btrlog.Writer, stop *atomic.Bool) (commits []time.Time, err error) {
	record := make([]byte, g.bytes)
	realdata.Fill(record, realdata.Random, 1)
	for !stop.Load() {
		var last btrlog.LSN
		for range g.records {
			if last, err = w.Append(ctx, record); err != nil {
				return nil, err
			}
		}
		if err := w.Sync(ctx, last); err != nil {
			return nil, err
		}
		commits = append(commits, time.Now())
	}
	return commits, nil
}

// await returns when the first and the last node were seen to have handed a log over.
func await(ctx context.Context, waiting []string) (first, last time.Time, err error) {
	for began := time.Now(); len(waiting) > 0 && err == nil; time.Sleep(pollEvery) {
		if time.Since(began) > giveUp {
			return first, last, fmt.Errorf("%v have handed no log over within %v", waiting, giveUp)
		}
		waiting = slices.DeleteFunc(waiting, func(address string) bool {
			text, failed := cluster.Get(ctx, "http://"+address+"/metrics")
			err = errors.Join(err, failed)
			if bytes.Contains(text, []byte(`handovers_total{outcome="done"} 0`)) {
				return false
			}
			last = time.Now()
			if first.IsZero() {
				first = last
			}
			return true
		})
	}
	return first, last, err
}

// longestGap returns the longest time between two commits of a log that overlaps the interval.
func longestGap(logs [][]time.Time, from, to time.Time) (longest time.Duration) {
	for _, commits := range logs {
		for i := 1; i < len(commits); i++ {
			if commits[i].After(from) && commits[i-1].Before(to) {
				longest = max(longest, commits[i].Sub(commits[i-1]))
			}
		}
	}
	return longest
}
