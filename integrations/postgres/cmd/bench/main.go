// Command bench compares the commits through "btrlog pg" with those through other synchronous
// standbys: their rate and their p99, with 1 and 16 clients. It fails if it misses a target. It
// needs root, because it runs in a network namespace whose loopback device has an Ethernet MTU.
//
//	make bench WHAT=pg ARGS='-rivals three'
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"syscall"

	"github.com/btrlog/btrlog/integrations/postgres/internal/drill"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/lab/rig/result"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

type bench struct {
	dir, rivals string
	mtu, blocks int

	rows stats.Rows
}

func main() {
	var b bench
	flag.StringVar(&b.dir, "dir", "/var/tmp", "a directory on the disk to measure; the user nobody must reach it")
	flag.IntVar(&b.mtu, "mtu", 1500, "the MTU in the network namespace; 0 runs without a namespace")
	flag.StringVar(&b.rivals, "rivals", "three,one,standby",
		"three pg_receivewal with ANY 2 (for the targets), one pg_receivewal, or a standby server")
	flag.IntVar(&b.blocks, "blocks", 20, "blocks for each contender")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	err := b.run(ctx)
	pgtest.Cleanup()
	if err != nil {
		fmt.Fprintln(os.Stderr, "\nbench-pg: failed:", err)
		os.Exit(1)
	}
	fmt.Printf("\nbench-pg: ok targets=%d missed=0\n", len(b.rows))
}

func (b *bench) checkFlags() error {
	for name := range strings.SplitSeq(b.rivals, ",") {
		if rivalNames[name] == "" {
			return fmt.Errorf("there is no rival %q; choose from %s", name, flag.Lookup("rivals").DefValue)
		}
	}
	if flag.NArg() > 0 || b.blocks < 1 {
		return errors.New("-blocks must be positive, and there are no arguments; see -help")
	}
	return nil
}

func (b *bench) run(ctx context.Context) error {
	if err := b.checkFlags(); err != nil {
		return err
	}
	mtu, err := enterNamespace(ctx, b.mtu)
	if err != nil {
		return err
	}
	machine, err := drill.Describe(ctx, b.dir)
	if err != nil {
		return err
	}
	fmt.Printf("%s; MTU %d; all processes share %d CPUs\n", machine, mtu, runtime.NumCPU())
	if err := b.commits(ctx); err != nil {
		return err
	}
	fmt.Print("\n", b.rows.Table())
	return errors.Join(result.Result{Rows: b.rows}.Save(), b.rows.Missed())
}

// server keeps PostgreSQL's defaults, except for background work that would start at arbitrary
// times. It also keeps enough segments for reuse, like a server that has been running for a while.
func (b *bench) server() pgtest.Options {
	return pgtest.Options{Parent: b.dir, Stock: true, SegmentMiB: 16, Settings: []string{
		"autovacuum = off", "checkpoint_timeout = 1h", "min_wal_size = 512MB",
	}}
}
