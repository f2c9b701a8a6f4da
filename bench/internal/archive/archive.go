// Package archive measures the cost of archiving and the speed of reading the archive. Three nodes
// and the readers run as separate processes. A proxy in front of the object store counts requests
// and simulates a network link.
//
// The command tests two stores: BtrLog's embedded store and versitygw, a third-party S3 server. It
// prints a table of results and targets, and one JSON object. Run it in the bench directory:
//
//	# everything, about forty minutes
//	go run . archive
//	# selected rows
//	go run . archive -only puts,cold
//	# a smoke test
//	go run . archive -log 256MiB -cold 128MiB -memory 1GiB -blocks 4
//
// The rows are puts, cold, client, record, memory, steady, p99 and disk. Comments in rows.go,
// steady.go and latency.go explain them. To count the PUTs of many idle logs, use "manylogs
// trickle".
package archive

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/bench/network"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/stats"
)

// The roles in which this program starts copies of itself.
const (
	storeRole   = "archive-store"
	scanRoleArg = "archive-scan"
	clientArg   = "archive-client"
	streamsArg  = "archive-streams"
	busyRoleArg = "archive-busy"
)

type options struct {
	self, binary, versitygw string
	dir, disk               string
	backends, only          []string
	log, cold, memory       int64
	rtt                     time.Duration
	megabits                float64
	repeat, blocks          int
	block                   time.Duration
	rate                    float64
	steady                  time.Duration
	steadyRate              float64
	busy                    int
}

func (o *options) linkBytes() float64 { return o.megabits * 1e6 / 8 }

func (o *options) wants(row string) bool { return len(o.only) == 0 || slices.Contains(o.only, row) }

// Child runs this process in a role that the subcommand starts, if args names one.
func Child(args []string) (mine bool, err error) {
	if len(args) < 2 {
		return false, nil
	}
	ctx, args := context.Background(), append(args, "", "")
	switch args[0] {
	case storeRole:
		rtt, err1 := time.ParseDuration(args[2])
		rate, err2 := strconv.ParseFloat(args[3], 64)
		if err := errors.Join(err1, err2); err != nil {
			return true, err
		}
		return true, storeProcess(args[1], rtt, rate)
	case scanRoleArg:
		log, err1 := strconv.ParseUint(args[2], 16, 64)
		to, err2 := strconv.ParseUint(args[3], 10, 64)
		if err := errors.Join(err1, err2); err != nil {
			return true, err
		}
		return true, scanRole(ctx, args[1], protocol.LogID(log), to)
	case busyRoleArg:
		busyRole()
		return true, nil
	case clientArg:
		return true, clientRole(ctx, args[1], args[2])
	case streamsArg:
		width, err := strconv.Atoi(args[3])
		if err != nil {
			return true, err
		}
		return true, streamsRole(ctx, args[1], args[2], width)
	}
	return false, nil
}

// size is a flag in bytes, as 512MiB or 2GiB.
func size(f *flag.FlagSet, p *int64, name, value, usage string) {
	parse := func(s string) error {
		shift := 0
		for i, unit := range []string{"KiB", "MiB", "GiB"} {
			if rest, ok := strings.CutSuffix(s, unit); ok {
				s, shift = rest, 10*(i+1)
			}
		}
		n, err := strconv.ParseInt(s, 10, 32)
		*p = n << shift
		return err
	}
	_ = parse(value) // a constant of this file
	f.Func(name, usage+" (default "+value+")", parse)
}

// Main runs the subcommand.
func Main(args []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	var o options
	var backends, only string
	f := flag.NewFlagSet("archive", flag.ExitOnError)
	cluster.Flag(f, &o.binary)
	f.StringVar(&o.versitygw, "versitygw", "",
		"the binary of versitygw (default: the one that 'make test-s3' has built)")
	f.StringVar(&o.dir, "dir", "/dev/shm",
		"tmpfs directory for nodes and stores; needs about 3 times the size of -log")
	f.StringVar(&o.disk, "disk", os.TempDir(), "directory on a disk, for the disk row")
	f.StringVar(&backends, "stores", embedded+","+versitygw, "comma-separated stores to measure")
	f.StringVar(&only, "only", "", "the rows to measure (default: all)")
	size(f, &o.log, "log", "2GiB", "total size of the records in the test log")
	size(f, &o.cold, "cold", "1GiB", "bytes read by each cold scan and each set of plain downloads")
	size(f, &o.memory, "memory", "10GiB", "bytes scanned when measuring the reader's memory")
	f.DurationVar(&o.rtt, "rtt", 20*time.Millisecond, "round trip of the shaped link")
	f.Float64Var(&o.megabits, "mbit", 1000, "bandwidth of the shaped link each way, in Mbit/s")
	f.IntVar(&o.repeat, "repeat", 3, "number of interleaved repetitions of each read")
	f.IntVar(&o.blocks, "blocks", 20, "p99: number of block pairs, with and without archiving")
	f.DurationVar(&o.block, "block", 2*time.Second, "p99: length of a block")
	f.Float64Var(&o.rate, "rate", 3000, "p99: rate of 4 KiB appends per second")
	mtu := network.Flag(f)
	f.DurationVar(&o.steady, "steady", 10*time.Minute, "steady: how long the log is written")
	f.Float64Var(&o.steadyRate, "steady-rate", 4, "steady: append rate in MB/s")
	f.IntVar(&o.busy, "busy", 2, "steady: number of competing CPU-bound processes")
	if err := f.Parse(args); err != nil {
		return err
	}
	if f.NArg() > 0 {
		return fmt.Errorf("unexpected argument %q", f.Arg(0))
	}
	if err := network.Enter(*mtu); err != nil {
		return err
	}
	fmt.Fprintf(os.Stderr, "MTU %d\n", network.MTU())
	o.backends = strings.Split(backends, ",")
	if only != "" {
		o.only = strings.Split(only, ",")
	}
	var err error
	if o.self, err = os.Executable(); err != nil {
		return err
	}
	for _, d := range []*string{&o.dir, &o.disk} {
		temp, err := os.MkdirTemp(*d, "bench-archive-")
		if err != nil {
			return err
		}
		defer os.RemoveAll(temp)
		*d = temp
	}
	if err := cluster.Build(&o.binary); err != nil {
		return err
	}
	if err := cluster.FindVersitygw(&o.versitygw); err != nil && slices.Contains(o.backends, versitygw) {
		return fmt.Errorf("%w, or leave it out with -stores embedded", err)
	}
	if err := cluster.UseS3Keys(); err != nil {
		return err
	}
	rows, err := o.table(ctx)
	if perr := printTable(rows); perr != nil || err != nil {
		return errors.Join(err, perr)
	}
	for _, r := range rows {
		if r.Bound != "" && !r.Reached {
			return fmt.Errorf("%s, %s: %s, must be %s", r.What, r.Store, r.Value, r.Bound)
		}
	}
	return nil
}

// row is one line of the table.
type row struct {
	What    string         `json:"what"`
	Store   string         `json:"store"`
	Value   string         `json:"value"`
	Bound   string         `json:"must_be,omitempty"`
	Reached bool           `json:"reached"`
	Detail  map[string]any `json:"detail,omitempty"`
}

func atMost(what, store string, v, bound float64, format string, detail map[string]any) row {
	return row{what, store, fmt.Sprintf(format, v), "≤ " + fmt.Sprintf(format, bound), v <= bound, detail}
}

func atLeast(what, store string, v, bound float64, detail map[string]any) row {
	return row{what, store, fmt.Sprintf("%.3f", v), fmt.Sprintf("≥ %.2f", bound), v >= bound, detail}
}

func printed(what, store, value string, detail map[string]any) row {
	return row{What: what, Store: store, Value: value, Reached: true, Detail: detail}
}

func (o *options) table(ctx context.Context) (rows []row, err error) {
	add := func(more []row, err error) error {
		for _, r := range more {
			fmt.Fprintf(os.Stderr, "%s, %s: %s %s\n", r.What, r.Store, r.Value, r.Bound)
		}
		rows = append(rows, more...)
		return err
	}
	for _, name := range o.backends {
		if o.wants("puts") || o.wants("cold") || o.wants("client") || o.wants("record") {
			if err := add(o.reading(ctx, name)); err != nil {
				return rows, err
			}
		}
	}
	if o.wants("memory") {
		if err := add(o.memoryRow(ctx)); err != nil {
			return rows, err
		}
	}
	for _, name := range o.backends {
		if o.wants("steady") {
			if err := add(o.steadyRows(ctx, name)); err != nil {
				return rows, err
			}
		}
		if o.wants("p99") {
			if err := add(o.latencyRow(ctx, name, o.dir, true)); err != nil {
				return rows, err
			}
		}
		if o.wants("disk") {
			if err := add(o.latencyRow(ctx, name, o.disk, false)); err != nil {
				return rows, err
			}
		}
	}
	return rows, nil
}

func printTable(rows []row) error {
	t := stats.NewTable("WHAT\tSTORE\tMEASURED\tMUST BE\t")
	for _, r := range rows {
		note := ""
		if !r.Reached {
			note = "NOT REACHED"
		}
		t.Add("%s\t%s\t%s\t%s\t%s", r.What, r.Store, r.Value, r.Bound, note)
	}
	fmt.Fprint(os.Stderr, t)
	return load.WriteJSON("-", rows)
}
