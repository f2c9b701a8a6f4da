// Package bulk measures one log at its limits:
//
//	go run . bulk [-only import,overload,scan]
//
// The part "import" fills a log on disk, and compares that with plain files. The part "overload"
// offers a log more than it can take. The part "scan" reads the archive over a slow link, and
// compares that with a plain download. The sides of each comparison take turns.
package bulk

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/bench/network"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

const (
	nodes  = 3
	quorum = 2
)

type bench struct {
	binary, tmpfs, disk string
	blocks              int
	rows                stats.Rows
}

// report is what the flag -json writes.
type report struct {
	load.Machine
	Rows stats.Rows `json:"rows"`
}

// Main runs the subcommand.
func Main(args []string) error {
	var b bench
	f := flag.NewFlagSet("bulk", flag.ExitOnError)
	cluster.Flag(f, &b.binary)
	f.StringVar(&b.tmpfs, "tmpfs", "/dev/shm", "directory on a tmpfs")
	f.StringVar(&b.disk, "disk", "/var/tmp", "directory on the disk to measure; each block writes up to 5 GB")
	f.IntVar(&b.blocks, "blocks", 3, "blocks on each side of a comparison; the overload has three times as many")
	only := f.String("only", "import,overload,scan", "the parts to run")
	out := f.String("json", "", "output file for the results as JSON")
	mtu := network.Flag(f)
	if err := f.Parse(args); err != nil {
		return err
	}
	if b.blocks < 1 {
		return errors.New("-blocks must be positive")
	}
	parts := map[string]func(context.Context) error{
		"import":   b.importRows,
		"overload": b.overloadRows,
		"scan":     b.scanRows,
	}
	for _, name := range input.List(*only) {
		if parts[name] == nil {
			return fmt.Errorf("-only: there is no part %q; the parts are import, overload and scan", name)
		}
	}
	if err := network.Enter(*mtu); err != nil {
		return err
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	machine := load.Here(b.disk)
	for _, name := range input.List(*only) {
		if err := parts[name](ctx); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}

	fmt.Printf("%s\n\n%s", machine, b.rows.Table())
	if *out != "" {
		if err := load.WriteJSON(*out, report{Machine: machine, Rows: b.rows}); err != nil {
			return err
		}
	}
	return b.rows.Missed()
}

// logName is the name of the log that withLog creates.
const logName = "bulk"

// withLog runs use with a new cluster, and with this process as the writer of a new log.
func withLog(ctx context.Context, cfg cluster.Config, use func(*cluster.Cluster, *btrlog.Writer) error) (err error) {
	c, err := cluster.Start(cfg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Stop()) }()
	client, err := btrlog.Connect(ctx, btrlog.Config{StoreURL: c.StoreURL(), Timeout: time.Minute})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, client.Close()) }()

	if _, err := client.Create(ctx, logName, btrlog.LogOptions{}); err != nil {
		return err
	}
	w, err := client.OpenWriter(ctx, logName, btrlog.WriterOptions{})
	if err != nil {
		return err
	}
	return use(c, w)
}

// rest waits until the nodes have archived the last block, which would otherwise slow the next.
func rest(ctx context.Context, c *cluster.Cluster) error {
	return errors.Join(c.Rest(100*time.Millisecond, 5*time.Millisecond), context.Cause(ctx))
}
