// Package full measures how long logs wait for a commit on nodes with the smallest disk budget:
//
//	go run . full -length 5m
//
// Busy logs append records of 10 bytes to 2 MiB as fast as they may, and quiet logs append one such
// record now and then. All have the default options, and each busy log has a client of its own. A
// wait is the time for which a log had an uncommitted record and committed nothing. At the end, the
// object store fails until the nodes are full, and then returns.
package full

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/bench/network"
	"github.com/btrlog/btrlog/internal/testkit/realdata"
	"github.com/btrlog/btrlog/internal/testkit/stats"
	"github.com/btrlog/btrlog/retry"
)

const (
	target            = 10 * time.Second
	smallest, largest = 10, 2 << 20
	quietEvery        = 20 * time.Second // on average
	outage            = 20 * time.Second
	lookEvery         = 10 * time.Millisecond
)

// Main runs the subcommand.
func Main(args []string) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	cfg := cluster.Config{Nodes: 3, Flags: []string{"--segment-file", "20MiB", "--disk-budget", "60MiB"}}
	f := flag.NewFlagSet("full", flag.ExitOnError)
	cluster.Flag(f, &cfg.Binary)
	f.StringVar(&cfg.Dir, "dir", "/var/tmp", "directory of the nodes and the store, which grows by tens of MB a second")
	length := f.Duration("length", 5*time.Minute, "how long the store works")
	busy := f.Int("busy", 10, "busy logs")
	quiet := f.Int("quiet", 100, "quiet logs")
	mtu := network.Flag(f)
	if err := f.Parse(args); err != nil {
		return err
	}
	if err := network.Enter(*mtu); err != nil {
		return err
	}
	store, err := cluster.ServeStore(ctx, cfg.Dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	cfg.Store = store.URL()
	nodes, err := cluster.Start(cfg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, nodes.Stop()) }()
	c := &crowd{}
	defer c.close()
	if err := c.open(ctx, cfg.Store, *busy, *quiet); err != nil {
		return err
	}
	fmt.Printf("%s\n\n", load.Here(cfg.Dir))
	return c.measure(ctx, store, *length)
}

// crowd is the logs with their writers.
type crowd struct {
	clients []*btrlog.Client
	logs    []*log
	bytes   atomic.Int64
}

type log struct {
	*btrlog.Writer
	busy      bool
	committed btrlog.LSN
	since     time.Time // of the last commit, or when the log last had nothing to commit
}

func (c *crowd) open(ctx context.Context, store string, busy, quiet int) error {
	for i := range busy + quiet {
		if i <= busy {
			client, err := btrlog.Connect(ctx, btrlog.Config{StoreURL: store, Timeout: 10 * time.Minute,
				Logger: slog.New(slog.DiscardHandler)})
			if err != nil {
				return err
			}
			c.clients = append(c.clients, client)
		}
		client := c.clients[len(c.clients)-1]
		name := fmt.Sprint("log", i)
		if _, err := client.Create(ctx, name, btrlog.LogOptions{}); err != nil {
			return err
		}
		w, err := client.OpenWriter(ctx, name, btrlog.WriterOptions{})
		if err != nil {
			return err
		}
		c.logs = append(c.logs, &log{Writer: w, busy: i < busy, since: time.Now()})
	}
	return nil
}

func (c *crowd) close() {
	for _, client := range c.clients {
		_ = client.Close() // it fails only if the store's connections do not close
	}
}

func (c *crowd) measure(ctx context.Context, s *cluster.Store, length time.Duration) error {
	ctx, stop := context.WithCancelCause(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop(nil)
	data := make([]byte, largest)
	realdata.Fill(data, realdata.Random, 1)
	for i, l := range c.logs {
		wg.Go(func() { stop(c.write(ctx, l, rand.New(rand.NewPCG(1, uint64(i))), data)) })
	}
	waits := c.watch(ctx, length)
	rate := float64(c.bytes.Load()) / 1e6 / length.Seconds()
	s.Set(cluster.Down)
	if stalled := c.watch(ctx, outage); ctx.Err() == nil && stalled[1] < outage/4 {
		return fmt.Errorf("the nodes did not fill up while the store was down for %v", outage)
	}
	s.Set(cluster.NoOutage)
	for _, l := range c.logs {
		l.since = time.Now()
	}
	back := c.watch(ctx, 3*target)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	t := stats.NewTable("longest wait for a commit\tbusy logs\tquiet logs\tmust")
	t.Add("in %v, at %.0f MB/s\t%.1f s\t%.1f s\t≤ %v", length, rate, waits[1].Seconds(), waits[0].Seconds(), target)
	t.Add("after the store returns to full nodes\t%.1f s\t%.1f s\t≤ %v", back[1].Seconds(), back[0].Seconds(), target)
	fmt.Print(t)
	if max(waits[0], waits[1], back[0], back[1]) > target {
		return errors.New("the target is missed")
	}
	return nil
}

// write appends until ctx ends. The sizes are spread evenly over their orders of magnitude.
func (c *crowd) write(ctx context.Context, l *log, r *rand.Rand, data []byte) error {
	for {
		if !l.busy {
			if retry.Sleep(ctx, time.Duration(r.ExpFloat64()*float64(quietEvery))) != nil {
				return nil
			}
		}
		size := int(smallest * math.Pow(float64(largest)/smallest, r.Float64()))
		if _, err := l.Append(ctx, data[:size]); err != nil || ctx.Err() != nil {
			return err
		}
		c.bytes.Add(int64(size))
	}
}

// watch returns the longest wait of a quiet log and of a busy log.
func (c *crowd) watch(ctx context.Context, length time.Duration) (longest [2]time.Duration) {
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	began := time.Now()
	for reported := began; time.Since(began) < length && ctx.Err() == nil; {
		now := <-tick.C
		for _, l := range c.logs {
			if info := l.Info(); info.Committed > l.committed || info.Committed == info.Next-1 {
				l.committed = info.Committed
				l.since = now
			} else if l.busy {
				longest[1] = max(longest[1], now.Sub(l.since))
			} else {
				longest[0] = max(longest[0], now.Sub(l.since))
			}
		}
		if now.Sub(reported) >= 15*time.Second {
			reported = now
			fmt.Fprintf(os.Stderr, "%d MB appended; longest wait of a busy log %.1f s, of a quiet log %.1f s\n",
				c.bytes.Load()/1e6, longest[1].Seconds(), longest[0].Seconds())
		}
	}
	return longest
}
