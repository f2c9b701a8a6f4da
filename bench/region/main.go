// Command region tests and measures 'btrlog mirror' with real processes. It runs two clusters in
// network namespaces, with a round trip of 40 ms between them and a mirror in each. It needs root.
//
//	make test-region          the drill: switches, lost regions and kills under load;
//	                          and programs that list both clusters, and follow their logs
//	make bench WHAT=region    the lag, the pause, catching up, the source's latency, and idle logs
//
// The load is PostgreSQL, SQLite, a database on an encrypted mount, Kafka, a group and a plain
// writer, all at once. Each has a ledger of its acknowledged writes. The seed chooses the faults
// and their moments, but not how the processes are scheduled.
package main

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

	"github.com/btrlog/btrlog/bench/network"
	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/stats"
)

type options struct {
	dir, extension string
	python         string
	linkRate       string
	seed           uint64
	rounds         int
	short          bool
	outage         time.Duration
	bulk           int
	logs           int

	btrlog, traffic string // the paths of the built programs
}

// writeEvery is the pause of each client between its writes. The full load keeps one core busy.
func (o *options) writeEvery() time.Duration {
	if o.short {
		return 100 * time.Millisecond
	}
	return 10 * time.Millisecond
}

// parts are what -only chooses from. Each gets two new clusters.
var parts = map[string]func(context.Context, *world, *stats.Rows) error{
	"drill":           runDrill,
	"homes":           runHomes,
	"standbys":        runStandbysOnCopies,
	"listed-standbys": runStandbysOfBoth,
	"lag":             measureLag,
	"catchup":         measureCatchUp,
	"appends":         measureAppends,
	"idle":            measureIdleLogs,
}

func main() {
	err := run()
	build.Cleanup()
	if err != nil {
		fmt.Fprintln(os.Stderr, "region: failed:", err)
		os.Exit(1)
	}
}

func run() error {
	var o options
	only := flag.String("only", "lag,appends,catchup,idle",
		"parts to run; 'drill', 'homes', 'standbys' and 'listed-standbys' test correctness")
	flag.StringVar(&o.dir, "dir", os.TempDir(), "directory for nodes, stores and hosts; every user must reach it")
	flag.StringVar(&o.extension, "extension", "", "path of btrlog_sqlite.so; required")
	flag.StringVar(&o.python, "python", "", "directory of the package for Python; the standbys need it")
	flag.StringVar(&o.traffic, "traffic", "", "path of the program in integrations/kafka/cmd/traffic; required")
	flag.StringVar(&o.linkRate, "link-rate", "", "limit of the link, such as 100mbit; without one, the cores limit it")
	flag.Uint64Var(&o.seed, "seed", 1, "seed of the faults")
	flag.BoolVar(&o.short, "short", false, "drill: one round, with a tenth of the load and fewer kills")
	flag.IntVar(&o.rounds, "rounds", 4, "drill: how often a region is lost; each round also has two switches")
	flag.DurationVar(&o.outage, "outage", 10*time.Minute, "catchup: how long the link is cut")
	flag.IntVar(&o.bulk, "bulk", 2<<20, "catchup: bytes per second that one more writer appends during the outage")
	flag.IntVar(&o.logs, "logs", 10_000, "idle: the larger number of logs; the smaller is a tenth")
	flag.Parse()
	if o.short {
		o.rounds = 1
	}
	if o.extension == "" || o.traffic == "" || os.Getenv("BTRLOG_BIN") == "" {
		return errors.New("bench/region/run builds what this program needs; use that, or a target of make")
	}
	// From here on, no address outside the rig can be reached.
	err := network.Enter(mtu)
	if err != nil {
		return err
	}
	if o.btrlog, err = build.Program(build.NoClouds); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	var rows stats.Rows
	for name := range strings.SplitSeq(*only, ",") {
		if err := runPart(ctx, name, &o, &rows); err != nil {
			return fmt.Errorf("%s with -seed %d: %w", name, o.seed, err)
		}
	}
	fmt.Print(rows.Table())
	return rows.Missed()
}

func runPart(ctx context.Context, name string, o *options, rows *stats.Rows) error {
	if parts[name] == nil {
		return errors.New("there is no such part")
	}
	w, err := newWorld(ctx, o)
	if err != nil {
		return err
	}
	w.say("%s: seed %d, in %s", name, o.seed, w.dir)
	if err = parts[name](ctx, w, rows); err != nil {
		fmt.Fprint(os.Stderr, w.output())
	}
	return errors.Join(err, w.close())
}
