// Command bench measures "btrlog pg" with real processes, and fails if it misses a target. It needs
// root, because it runs in a network namespace whose loopback device has an Ethernet MTU.
//
//	make bench WHAT=pg ARGS='-only commits,bulk -rivals three'
//
// The parts are:
//
//	commits   commits per second and p99 with 1 and 16 clients, compared with other standbys
//	bulk      the rate of a bulk load, compared with other standbys
//	takeover  the longest commit wait when the receiver is killed, cut off or stopped
//	walget    the rate of wal-get from a cold cache, compared with cp
//	shutdown  fast shutdowns under load
//	calm      needless takeovers on a busy machine
//	promote   the time of promote for a standby that is 16 MiB behind
//	serve     the lag of a standby behind serve, compared with a direct one
//	backup    the time and size of a backup and the time of a restore, compared with pgBackRest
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
	"time"

	"github.com/btrlog/btrlog/integrations/postgres/internal/drill"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/lab/rig/result"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

var parts = map[string]func(*bench, context.Context) error{
	"commits":  (*bench).commits,
	"bulk":     (*bench).bulk,
	"takeover": withSite(2, (*bench).takeover),
	"walget":   withSite(1, (*bench).walGet),
	"shutdown": withSite(2, (*bench).shutdown),
	"calm":     withSite(2, (*bench).calm),
	"promote":  (*bench).promote,
	"serve":    withSite(1, (*bench).serve),
	"backup":   (*bench).backup,
}

type bench struct {
	dir, only, rivals             string
	mtu, busyLoops                int
	blocks, faults, passes, stops int
	bulkMiB, walMiB, backupMB     int
	calmFor                       time.Duration

	rows stats.Rows
}

func main() {
	var b bench
	flag.StringVar(&b.only, "only", "commits,bulk,takeover,walget,shutdown,calm,promote,serve,backup",
		"the parts to run")
	flag.StringVar(&b.dir, "dir", "/var/tmp", "a directory on the disk to measure; the user nobody must reach it")
	flag.IntVar(&b.mtu, "mtu", 1500, "the MTU in the network namespace; 0 runs without a namespace")
	flag.StringVar(&b.rivals, "rivals", "three,one,standby",
		"commits, bulk: three pg_receivewal with ANY 2 (for the targets), one pg_receivewal, or a standby server")
	flag.IntVar(&b.blocks, "blocks", 20, "commits, bulk: blocks for each contender")
	flag.IntVar(&b.bulkMiB, "bulk-mib", 32, "bulk: the size of a block")
	flag.IntVar(&b.faults, "faults", 5, "takeover, promote: faults of each kind")
	flag.IntVar(&b.walMiB, "wal-mib", 2048, "walget: the amount of WAL")
	flag.IntVar(&b.passes, "passes", 5, "walget, backup: passes over the data")
	flag.IntVar(&b.backupMB, "backup-mb", 2000, "backup: the size of the database")
	flag.IntVar(&b.stops, "stops", 20, "shutdown: the number of shutdowns")
	flag.DurationVar(&b.calmFor, "calm-for", 10*time.Minute, "calm: how long to watch")
	flag.IntVar(&b.busyLoops, "busy-loops", 2, "calm: busy loops to start; use 0 if yours are already running")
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
	for name := range strings.SplitSeq(b.only, ",") {
		if parts[name] == nil {
			return fmt.Errorf("there is no part %q; choose from %s", name, flag.Lookup("only").DefValue)
		}
		if name == "takeover" && b.mtu == 0 {
			return errors.New("the part takeover changes the firewall, so it needs a namespace; omit -mtu 0")
		}
	}
	for name := range strings.SplitSeq(b.rivals, ",") {
		if rivalNames[name] == "" {
			return fmt.Errorf("there is no rival %q; choose from %s", name, flag.Lookup("rivals").DefValue)
		}
	}
	if flag.NArg() > 0 || min(b.blocks, b.bulkMiB, b.faults, b.walMiB, b.passes, b.stops, b.backupMB/15) < 1 {
		return errors.New("counts and sizes must be positive, and there are no arguments; see -help")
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
	for name := range strings.SplitSeq(b.only, ",") {
		began := time.Now()
		fmt.Printf("\n== %s\n", name)
		if err := parts[name](b, ctx); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		fmt.Printf("(%.0f s)\n", time.Since(began).Seconds())
	}
	fmt.Print("\n", b.rows.Table())
	return errors.Join(result.Result{Rows: b.rows}.Save(), b.rows.Missed())
}

// server keeps PostgreSQL's defaults, except for background work that would start at arbitrary
// times. It also keeps enough segments for reuse, like a server that has been running for a while.
func (b *bench) server() pgtest.Options {
	return pgtest.Options{Parent: b.dir, Stock: true, SegmentMiB: segmentBytes >> 20, Settings: []string{
		"autovacuum = off", "checkpoint_timeout = 1h", "min_wal_size = 512MB",
	}}
}

func withSite(
	receivers int, part func(*bench, context.Context, *drill.Site) error,
) func(*bench, context.Context) error {
	return func(b *bench, ctx context.Context) error {
		site, err := drill.Start(ctx, b.server(), receivers)
		if err != nil {
			return err
		}
		return site.Close(part(b, ctx, site))
	}
}

// atMost adds a target for a figure that is no ratio.
func (b *bench) atMost(what string, value, most float64) {
	b.rows.AtMost(what, stats.Ratio{Ratio: value}, most, 0)
}
