// Package latency compares the latency of a single durable append with the hardware floor (see
// package floor). It prints tables, or one JSON object with -json. Run it in the bench directory:
//
//	go run . latency
//
// BtrLog and the floor each have their own node and client processes. The two systems alternate in
// blocks of a few hundred appends, so background load affects both equally. Each block yields an
// exact p50, p99 and p99.9. Each ratio is BtrLog's median divided by the floor's median, both taken
// over the blocks. The ratio's quartiles come from pairs of adjacent blocks.
//
// A run is invalid if the Go floor takes more than 1.3 times as long as the C floor. Without a C
// compiler, the report notes that this check was skipped.
//
// The C floor takes only records of 128 bytes. For larger ones, the floor is the faster of two in
// Go, which use datagrams and TCP.
//
// Writes to tmpfs are not durable and cost almost nothing, which exposes the software overhead.
// Tail latency is therefore compared on tmpfs.
package latency

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"

	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/floor"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/bench/network"
)

// Child runs this process in a role that the subcommand starts, if args names one.
func Child(args []string) (mine bool, err error) {
	if len(args) != 3 || args[0] != clientRole {
		return false, nil
	}
	return true, productClient(context.Background(), args[1], args[2])
}

type options struct {
	binary, tmpfs, disk, scenarios, out string
	blocks, rounds                      int
	sizes                               []int
	secure                              bool
	work                                string // for programs that are built
	floorC                              string // empty: no compiler
}

// Main runs the subcommand.
func Main(args []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	var o options
	f := flag.NewFlagSet("latency", flag.ExitOnError)
	cluster.Flag(f, &o.binary)
	f.StringVar(&o.tmpfs, "tmpfs", "/dev/shm", "directory on a tmpfs")
	f.StringVar(&o.disk, "disk", "",
		"directory on the disk that is measured (default: the directory for temporary files)")
	f.StringVar(&o.scenarios, "scenarios", "disk3,tmpfs3", "comma-separated scenarios: disk3, tmpfs3")
	sizes := f.String("sizes", strconv.Itoa(smallBytes), "comma-separated sizes of records, in bytes")
	f.BoolVar(&o.secure, "secure", false, "also compare records of 128 bytes with and without credentials")
	f.IntVar(&o.blocks, "blocks", 24, "number of blocks per system; tail latencies need at least 20")
	f.IntVar(&o.rounds, "rounds", 1000, "appends per block on tmpfs; a disk gets a third as many")
	f.StringVar(&o.out, "json", "", "output file for the JSON results; - prints JSON instead of the tables")
	mtu := network.Flag(f)
	if err := f.Parse(args); err != nil {
		return err
	}
	if err := network.Enter(*mtu); err != nil {
		return err
	}
	for text := range strings.SplitSeq(*sizes, ",") {
		size, err := strconv.Atoi(text)
		if err != nil || size < 1 || !floor.Stream.Carries(size) {
			return fmt.Errorf("-sizes: %q is no size that the floor can carry", text)
		}
		o.sizes = append(o.sizes, size)
	}
	if o.blocks < 1 || o.rounds < 30 {
		return fmt.Errorf("%d blocks of %d rounds; at least 1 of 30 are needed", o.blocks, o.rounds)
	}
	var err error
	if o.work, err = os.MkdirTemp("", "latency-"); err != nil {
		return err
	}
	defer os.RemoveAll(o.work)
	if err := cluster.Build(&o.binary); err != nil {
		return err
	}
	if o.floorC, err = floor.Compile(o.work); err != nil {
		return err
	}
	r, err := o.run(ctx)
	if err != nil {
		return err
	}
	if o.out != "-" {
		r.table(os.Stdout)
	}
	if o.out != "" {
		if err := load.WriteJSON(o.out, r); err != nil {
			return err
		}
	}
	if err := r.verdict(); err != nil {
		return err
	}
	return r.save()
}
