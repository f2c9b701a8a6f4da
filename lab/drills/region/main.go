// Package region tests 'btrlog mirror' with real processes. Its rig is two clusters in network
// namespaces, with a round trip of 40 ms between them and a mirror in each. It needs root.
//
// The drills switch and lose regions under load, and kill the commands that do so. Programs that
// list both clusters must follow their logs, and standbys must take over. "make test-region" runs
// the drills, and lab/bench/region measures on the same rig.
//
// The load is PostgreSQL, SQLite, a database on an encrypted mount, Kafka, a group and a plain
// writer, all at once. Each has a ledger of its acknowledged writes. The seed chooses the faults
// and their moments, but not how the processes are scheduled.
package region

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/lab/rig/process"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

type options struct {
	dir, extension string
	python         string
	linkRate       string
	seed           uint64
	rounds         int
	short          bool

	btrlog, traffic string // the paths of the built programs
}

// writeEvery is the pause of each client between its writes. The full load keeps one core busy.
func (o *options) writeEvery() time.Duration {
	if o.short {
		return 100 * time.Millisecond
	}
	return 10 * time.Millisecond
}

// Part is what -only chooses from. Each part gets a new rig.
type Part struct {
	Name string
	Run  func(context.Context, *Rig, *stats.Rows) error
}

// Drills are the parts that test correctness.
var Drills = []Part{
	{Name: "homes", Run: runHomes},
	{Name: "standbys", Run: runStandbysOnCopies},
	{Name: "listed-standbys", Run: runStandbysOfBoth},
	{Name: "drill", Run: runDrill},
}

// Main is the body of a program's main function. It parses the flags, the caller's too, and runs
// the parts in order.
func Main(parts []Part) {
	err := run(parts)
	build.Cleanup()
	if err != nil {
		fmt.Fprintln(os.Stderr, "region: failed:", err)
		os.Exit(1)
	}
}

func run(parts []Part) error {
	var o options
	var names []string
	for _, p := range parts {
		names = append(names, p.Name)
	}
	only := flag.String("only", strings.Join(names, ","), "parts to run")
	flag.StringVar(&o.dir, "dir", os.TempDir(), "directory for nodes, stores and hosts; every user must reach it")
	flag.StringVar(&o.extension, "extension", "", "path of btrlog_sqlite.so; required")
	flag.StringVar(&o.python, "python", "", "directory of the package for Python; the standbys need it")
	flag.StringVar(&o.traffic, "traffic", "", "path of the program in integrations/kafka/cmd/traffic; required")
	flag.StringVar(&o.linkRate, "link-rate", "", "limit of the link, such as 100mbit; without one, the cores limit it")
	flag.Uint64Var(&o.seed, "seed", 1, "seed of the faults")
	flag.BoolVar(&o.short, "short", false, "drill: one round, with a tenth of the load and fewer kills")
	flag.IntVar(&o.rounds, "rounds", 4, "drill: how often a region is lost; each round also has two switches")
	flag.Parse()
	if o.short {
		o.rounds = 1
	}
	if o.extension == "" || o.traffic == "" || os.Getenv("BTRLOG_BIN") == "" {
		return errors.New("lab/drills/region/run builds what this program needs; use that, or a target of make")
	}
	// From here on, no address outside the rig can be reached.
	err := process.Isolate(mtu)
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
		i := slices.Index(names, name)
		if i < 0 {
			return fmt.Errorf("-only %s: choose from %s", name, strings.Join(names, ", "))
		}
		if err := parts[i].run(ctx, &o, &rows); err != nil {
			return fmt.Errorf("%s with -seed %d: %w", name, o.seed, err)
		}
	}
	fmt.Print(rows.Table())
	return rows.Missed()
}

func (p Part) run(ctx context.Context, o *options, rows *stats.Rows) error {
	rig, err := newRig(ctx, o)
	if err != nil {
		return err
	}
	rig.Say("%s: seed %d, in %s", p.Name, o.seed, rig.dir)
	if err = p.Run(ctx, rig, rows); err != nil {
		fmt.Fprint(os.Stderr, rig.output())
	}
	return errors.Join(err, rig.close())
}
