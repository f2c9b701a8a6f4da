// Package encryption compares an encrypted log with an unencrypted one. Run it in the bench
// directory:
//
//	go run . encryption
//
// Two clients take turns on the same three nodes. Each result is the median over a client's turns.
package encryption

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/bench/network"
	"github.com/btrlog/btrlog/internal/client/encrypt"
	"github.com/btrlog/btrlog/internal/testkit/stats"
)

// Main runs the subcommand.
func Main(args []string) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	cfg := cluster.Config{Nodes: 3}
	f := flag.NewFlagSet("encryption", flag.ExitOnError)
	cluster.Flag(f, &cfg.Binary)
	f.StringVar(&cfg.Dir, "dir", "/dev/shm", "directory of the nodes; a disk would hide the cost")
	blocks := f.Int("blocks", 24, "blocks for each client and row")
	mtu := network.Flag(f)
	if err := f.Parse(args); err != nil {
		return err
	}
	if *blocks < 1 {
		return errors.New("-blocks must be positive")
	}
	if err := network.Enter(*mtu); err != nil {
		return err
	}
	keys, err := btrlog.ParseKeyRing(encrypt.NewKeys(time.Now()).Text())
	if err != nil {
		return err
	}
	nodes, err := cluster.Start(cfg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, nodes.Stop()) }()
	var writers [2]*btrlog.Writer
	for i, keys := range []*btrlog.KeyRing{nil, keys} {
		client, err := btrlog.Connect(ctx, btrlog.Config{StoreURL: nodes.StoreURL(), Keys: keys, Timeout: time.Minute,
			Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			return err
		}
		defer client.Close()
		name := fmt.Sprint("log", i)
		if _, err := client.Create(ctx, name, btrlog.LogOptions{}); err != nil {
			return err
		}
		if writers[i], err = client.OpenWriter(ctx, name, btrlog.WriterOptions{}); err != nil {
			return err
		}
	}
	fmt.Printf("%s\n\n", load.Here(cfg.Dir))
	t := stats.NewTable("record bytes\tappends per Sync\tp50 µs, plain\tencrypted\tratio")
	for _, r := range []row{{128, 1, 500}, {8 << 10, 1, 200}, {128, 1000, 20}} {
		if err := r.measure(ctx, t, writers, *blocks); err != nil {
			return err
		}
	}
	fmt.Print(t)
	return nil
}

// row is one workload. A block has syncs rounds, each of which appends records and syncs the last.
type row struct{ bytes, appends, syncs int }

func (r row) measure(ctx context.Context, t *stats.Table, writers [2]*btrlog.Writer, blocks int) error {
	record := make([]byte, r.bytes)
	var p50 [2][]float64
	for block := range blocks + 1 {
		for turn := range writers {
			i := (block + turn) % 2 // neither client always goes first
			took, err := load.ClosedLoop(r.syncs, func() (err error) {
				var lsn btrlog.LSN
				for range r.appends {
					if lsn, err = writers[i].Append(ctx, record); err != nil {
						return err
					}
				}
				return writers[i].Sync(ctx, lsn)
			})
			if err != nil {
				return err
			}
			if block > 0 { // the first block warms up
				p50[i] = append(p50[i], stats.Median(took).Seconds()*1e6)
			}
		}
	}
	ratio := stats.Compare(p50[1], p50[0])
	t.Add("%d\t%d\t%.0f\t%.0f\t%s", r.bytes, r.appends, ratio.B, ratio.A, ratio)
	return nil
}
