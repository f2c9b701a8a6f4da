// Package reads measures what an outage of the object store costs a follower, and what a hung node
// costs Tail:
//
//	go run . reads
//
// One writer appends at an even rate throughout. A follower's delay runs from the time for which an
// append was scheduled until a follower in another client has the record. Blocks with and without
// the fault take turns, and each figure is the median of the blocks' p99. The store fails for the
// nodes and both clients alike. The nodes hang in turn, by SIGSTOP.
package reads

import (
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/bench/network"
	"github.com/btrlog/btrlog/internal/testkit/stats"
)

const (
	mostRatio, mostExtraMS = 2, 50 // the targets

	rate, recordBytes = 500, 128
	// followBlock is longer than the interval at which a follower rereads the log's metadata.
	followBlock = 2500 * time.Millisecond
	tailBlock   = 500 * time.Millisecond
	tailRounds  = 21
)

// Main runs the subcommand.
func Main(args []string) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	cfg := cluster.Config{Nodes: 3, Flags: []string{"--segment-file", "20MiB"}}
	f := flag.NewFlagSet("reads", flag.ExitOnError)
	cluster.Flag(f, &cfg.Binary)
	f.StringVar(&cfg.Dir, "dir", "/dev/shm", "directory of the nodes and the store")
	rounds := f.Int("rounds", 8, "blocks for each state of the store; a round takes ten seconds")
	mtu := network.Flag(f)
	if err := f.Parse(args); err != nil {
		return err
	}
	if *rounds < 1 {
		return fmt.Errorf("-rounds is %d; it must be positive", *rounds)
	}
	if err := network.Enter(*mtu); err != nil {
		return err
	}
	b := &bench{began: time.Now()}
	if b.store, err = cluster.ServeStore(ctx, cfg.Dir); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.store.Close()) }()
	cfg.Store = b.store.URL()
	if b.nodes, err = cluster.Start(cfg); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.nodes.Stop()) }()
	var clients [2]*btrlog.Client
	for i := range clients {
		if clients[i], err = btrlog.Connect(ctx, btrlog.Config{StoreURL: cfg.Store,
			Logger: slog.New(slog.DiscardHandler)}); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, clients[i].Close()) }()
	}
	if _, err := clients[0].Create(ctx, "log", btrlog.LogOptions{}); err != nil {
		return err
	}
	if b.writer, err = clients[0].OpenWriter(ctx, "log", btrlog.WriterOptions{}); err != nil {
		return err
	}
	if b.reader, err = clients[1].OpenReader(ctx, "log"); err != nil {
		return err
	}
	fmt.Printf("%s\n\n", load.Here(cfg.Dir))
	return b.measure(ctx, *rounds)
}

type bench struct {
	store  *cluster.Store
	nodes  *cluster.Cluster
	writer *btrlog.Writer
	reader *btrlog.Reader
	began  time.Time // records carry their scheduled time as the time since then
}

func (b *bench) measure(ctx context.Context, rounds int) error {
	ctx, stop := context.WithCancelCause(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop(nil)
	wg.Go(func() { stop(b.write(ctx)) })
	delays, err := b.follow(ctx, rounds)
	if err != nil {
		return errors.Join(err, context.Cause(ctx))
	}
	var tails [2][]float64
	for round := range tailRounds {
		for hung := range tails {
			p99, err := b.tails(ctx, hung == 1, round%len(b.nodes.Nodes))
			if err != nil {
				return errors.Join(err, context.Cause(ctx))
			}
			tails[hung] = append(tails[hung], p99)
		}
	}
	t := stats.NewTable("p99\twith the fault\twithout\tcomparison\tmust")
	missed := false
	for o := cluster.Down; o <= cluster.ReadOnly; o++ {
		r := stats.Compare(delays[o], delays[cluster.NoOutage])
		t.Add("a follower's delay, store %v\t%.2f ms\t%.2f ms\t%v\t≤ %d", o, r.A, r.B, r, mostRatio)
		missed = missed || r.Ratio > mostRatio
	}
	r := stats.Compare(tails[1], tails[0])
	t.Add("Tail, one node hung\t%.2f ms\t%.2f ms\t%+.1f ms\t≤ %d ms more", r.A, r.B, r.A-r.B, mostExtraMS)
	fmt.Print(t)
	if missed || r.A-r.B > mostExtraMS {
		return errors.New("a target is missed")
	}
	return nil
}

// write appends until ctx ends.
func (b *bench) write(ctx context.Context) error {
	record := make([]byte, recordBytes)
	start := time.Now()
	return load.Offer(ctx, start, load.Even(rate, load.Forever), load.Timers(0), func(due, _ time.Duration) error {
		binary.BigEndian.PutUint64(record, uint64(start.Sub(b.began)+due))
		_, err := b.writer.Append(ctx, record)
		return err
	})
}

// follow returns the p99 of each block in milliseconds, by the state of the store. A block has the
// records that were scheduled during it. The store's state lasts until the follower has them all,
// so a follower that stalls cannot be rescued by the next block.
func (b *bench) follow(ctx context.Context, rounds int) (p99 [cluster.ReadOnly + 1][]float64, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(rounds*len(p99))*followBlock+time.Minute)
	defer cancel()
	defer b.store.Set(cluster.NoOutage)
	var delays []time.Duration
	block := -1 // block -1 warms up
	from := time.Since(b.began)
	for rec, err := range b.reader.Follow(ctx, 1) {
		if err != nil {
			return p99, err
		}
		now := time.Since(b.began)
		due := time.Duration(binary.BigEndian.Uint64(rec.Data))
		if due < from {
			continue
		}
		delays = append(delays, now-due)
		if due < from+followBlock {
			continue
		}
		if block >= 0 {
			p99[block%len(p99)] = append(p99[block%len(p99)], milliseconds(stats.At(delays, 0.99)))
		}
		block++
		if block == rounds*len(p99) {
			break
		}
		if block%len(p99) == 0 {
			fmt.Fprintf(os.Stderr, "round %d of %d\n", block/len(p99)+1, rounds)
		}
		b.store.Set(cluster.Outage(block % len(p99)))
		delays = delays[:0]
		from = now
	}
	return p99, nil
}

// tails returns the p99 of one block of calls to Tail, in milliseconds.
func (b *bench) tails(ctx context.Context, hung bool, node int) (float64, error) {
	if hung {
		b.nodes.Nodes[node].Pause()
		defer b.nodes.Nodes[node].Resume()
	}
	var took []time.Duration
	for block := time.Now(); time.Since(block) < tailBlock; time.Sleep(2 * time.Millisecond) {
		committed := b.writer.Committed()
		began := time.Now()
		tail, err := b.reader.Tail(ctx)
		took = append(took, time.Since(began))
		if err != nil {
			return 0, err
		}
		if tail < committed {
			return 0, fmt.Errorf("the tail is %d, but LSN %d was committed before the call", tail, committed)
		}
	}
	return milliseconds(stats.At(took, 0.99)), nil
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1000 }
