// Package scale measures how a cluster's background work grows with its logs and its nodes. The
// nodes are processes, and their store is versitygw behind a proxy that counts the requests and
// delays each. Run it in the bench directory:
//
//	go run . scale
//
// Creating a hundred thousand logs through that server would take an hour. So the nodes first run
// on a store in memory, whose objects are then written into the server's directory.
//
// An idle hour is put together from two windows. In the first, the collector and the healer's scans
// are as good as off, and all that the nodes do every few seconds runs at its usual pace. In the
// second, they do an hour's work in one minute.
package scale

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/network"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

type options struct {
	binary, versitygw, dir, keep string
	few, many                    int // logs
	openOneIn                    int
	nodes                        int
	delay, window                time.Duration
	only                         []string
}

// Main runs the subcommand.
func Main(args []string) error {
	var o options
	f := flag.NewFlagSet("scale", flag.ExitOnError)
	cluster.Flag(f, &o.binary)
	f.StringVar(&o.versitygw, "versitygw", "",
		"the binary of versitygw (default: the one that '.ci/checks run s3' has built)")
	f.StringVar(&o.dir, "dir", "", "directory for the nodes and the store (default: that for temporary files)")
	f.StringVar(&o.keep, "keep", "",
		"directory, on the file system of -dir, that keeps the logs for later runs; making them takes most of the time")
	f.IntVar(&o.few, "few", 1000, "logs of the small cluster")
	f.IntVar(&o.many, "many", 100_000, "logs of the large cluster, and deleted logs")
	f.IntVar(&o.openOneIn, "open-one-in", 1, "of so many logs that are to be deleted, only one is opened first")
	f.IntVar(&o.nodes, "nodes", 30, "nodes of the cluster that is compared with one of twice as many")
	f.DurationVar(&o.delay, "delay", 20*time.Millisecond, "added to each request to the store")
	f.DurationVar(&o.window, "window", time.Minute, "how long the work at the usual pace is counted")
	only := f.String("only", "idle,deleted,nodes", "the comparisons to run")
	mtu := network.Flag(f)
	if err := f.Parse(args); err != nil {
		return err
	}
	o.openOneIn = max(o.openOneIn, 1)
	o.only = input.List(*only)
	if err := errors.Join(cluster.FindVersitygw(&o.versitygw), cluster.UseS3Keys()); err != nil {
		return err
	}
	if err := network.Enter(*mtu); err != nil {
		return err
	}
	if err := cluster.Build(&o.binary); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	var rows stats.Rows
	err := o.compareLogs(ctx, &rows)
	if err == nil && slices.Contains(o.only, "nodes") {
		err = o.compareNodes(ctx, &rows)
	}
	fmt.Print(rows.Table())
	return errors.Join(err, rows.Missed())
}

func progress(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "%s "+format+"\n", append([]any{time.Now().Format(time.TimeOnly)}, args...)...)
}

func over(a, b float64) stats.Ratio { return stats.Ratio{Ratio: a / b} }
