// Command peers compares BtrLog with etcd, NATS, BookKeeper, Kafka and Aeron Cluster. All nodes run
// as separate processes on one machine and share one disk. Run it in the lab/bench/peerlogs
// directory:
//
//	# prints tables, and writes peers.json
//	go run ./cmd/peers
//	# a smoke test of a few seconds per system
//	go run ./cmd/peers -quick
//	# another record size, with its own targets
//	go run ./cmd/peers -bytes 8192 -json pages.json
//	# only what needs NATS and Kafka: deliveries, and the flood of small records
//	go run ./cmd/peers -systems btrlog,nats,kafka,kafka-one -floods 0
//
// The command downloads the other systems through the Go module proxy and Maven. If it cannot run a
// system, it reports why. There are four measurements:
//   - The durability check uses strace to count each node's syncs during sequential appends.
//   - The latency test alternates between BtrLog and one peer, with one append in flight. No
//     process is pinned to a CPU. Each client uses its fastest API, which for a peer in Java means
//     a loop in Java. Nodes that wait busily are frozen during BtrLog's turns.
//   - The delivery test alternates in the same way with NATS and Kafka. It times each record from
//     its append until each follower has it. The followers share the appender's process, but have
//     connections of their own.
//   - The flood test alternates in the same way, while every log appends random records as fast as
//     it may. Kafka also gets a flood of small records. Afterwards, a peer in Java reads back all
//     that it has acknowledged.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/jvm"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/bench/network"
	"github.com/btrlog/btrlog/lab/rig/realdata"
)

type options struct {
	binary, dir, cache, out, only  string
	self, memory                   string
	blocks, appends, bytes, traced int
	logs                           int
	floods, floodBytes, window     int
	deliveries, smallFloods        int
	deliveryBytes                  realdata.Sizes
	warm, floodLength              time.Duration
	quick, keep                    bool
}

func main() {
	err := role(os.Args[1:])
	build.Cleanup()
	if err != nil {
		fmt.Fprintln(os.Stderr, "peers:", err)
		os.Exit(1)
	}
}

// role selects this process's role. The clients and some peers' nodes run the same binary.
func role(args []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	kinds := map[string]load.Connect{
		cluster.Kind:  cluster.Connect,
		load.FileKind: load.ConnectFile,
		"etcd":        connectEtcd,
		"nats":        connectNATS,
		javaKind:      jvm.Connect,
	}
	if mine, err := load.ServeClient(ctx, args, kinds); mine {
		return err
	}
	if len(args) == 2 && args[0] == etcdRole {
		return serveEtcd(ctx, args[1])
	}
	if len(args) == 2 && args[0] == natsRole {
		return serveNATS(ctx, args[1])
	}
	return compare(ctx, args)
}

func compare(ctx context.Context, args []string) error {
	o := options{deliveryBytes: realdata.Sizes{smallBytes}}
	names := make([]string, len(systems))
	for i, s := range systems {
		names[i] = s.name
	}
	f := flag.NewFlagSet("peers", flag.ExitOnError)
	cluster.Flag(f, &o.binary)
	f.StringVar(&o.dir, "dir", os.TempDir(), "directory on the disk that is measured")
	f.StringVar(&o.memory, "tmpfs", "/dev/shm", "directory on tmpfs, for BtrLog's archive and Aeron's buffers")
	f.StringVar(&o.cache, "cache", load.InCheckout(".cache/peers"), "directory for downloads")
	f.StringVar(&o.only, "systems", strings.Join(names, ","), "comma-separated configurations to run")
	f.IntVar(&o.blocks, "blocks", 24, "blocks per system in the latency test; 0 skips the test")
	f.IntVar(&o.appends, "appends", 300, "appends per block")
	f.DurationVar(&o.warm, "warm", time.Minute, "length of the warm-up of a peer in Java; others get a thirtieth")
	f.IntVar(&o.traced, "traced", 200, "appends under strace")
	f.IntVar(&o.bytes, "bytes", smallBytes, "size of a record")
	f.IntVar(&o.floods, "floods", 3, "turns per system in the flood test; 0 skips the test")
	f.IntVar(&o.smallFloods, "small-floods", 3, "half-length turns in Kafka's flood of small records; 0 skips it")
	f.IntVar(&o.deliveries, "deliveries", 10, "blocks per system in the delivery test; 0 skips the test")
	f.Var(&o.deliveryBytes, "delivery-bytes", "in the delivery test, the "+realdata.SizesUsage)
	f.IntVar(&o.floodBytes, "flood-bytes", pageBytes, "size of a flood's records; small ones need -window 16384")
	f.IntVar(&o.window, "window", 2048, "appends in flight in the flood test, over all logs")
	f.DurationVar(&o.floodLength, "flood-length", 6*time.Second,
		"length of a turn in the flood test; it should fill several segments of each log")
	f.IntVar(&o.logs, "logs", 8, "number of logs in a flood")
	f.BoolVar(&o.quick, "quick", false, "run a short smoke test; the results are not meaningful")
	f.BoolVar(&o.keep, "keep", false, "keep each system's directory and error output")
	f.StringVar(&o.out, "json", "peers.json", "output file for the JSON results")
	mtu := network.Flag(f)
	if err := f.Parse(args); err != nil {
		return err
	}
	if err := network.Enter(*mtu); err != nil {
		return err
	}
	if o.quick {
		o.blocks, o.appends, o.traced, o.warm = 3, 50, 50, time.Second
		o.floods, o.floodLength = 1, 300*time.Millisecond
		o.smallFloods, o.deliveries = 1, 1
	}
	var err error
	if o.self, err = os.Executable(); err != nil {
		return err
	}
	for _, dir := range []*string{&o.cache, &o.dir, &o.memory} {
		if *dir, err = filepath.Abs(*dir); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(o.cache, 0o755); err != nil {
		return err
	}
	r, err := o.measure(ctx)
	if err != nil {
		return err
	}
	r.Targets = r.targets(&o)
	if err := load.WriteJSON(o.out, r); err != nil {
		return err
	}
	fmt.Printf("%s; a lone append has %d bytes.\n\n%s\n%s\n%s\n%s", r.Machine, o.bytes, r.details(),
		r.latencies(goalsOf(o.bytes)), r.floods(&o).Markdown(), r.Targets.Table())
	return r.save(&o)
}

func (o *options) measure(ctx context.Context) (*report, error) {
	r := &report{Machine: load.Here(o.dir)}
	begin := time.Now()
	var chosen []*system
	for _, s := range systems {
		if slices.Contains(strings.Split(o.only, ","), s.name) {
			chosen = append(chosen, s)
		}
	}
	if len(chosen) == 0 || chosen[0].name != product {
		return nil, fmt.Errorf("-systems %s: %s must be among them", o.only, product)
	}
	say := func(format string, a ...any) {
		fmt.Fprintf(os.Stderr, "%v "+format+"\n", append([]any{time.Since(begin).Round(time.Second)}, a...)...)
	}
	for _, s := range chosen {
		out := &result{Name: s.name, What: s.what, Peer: s.peer}
		r.Results = append(r.Results, out)
		if s.prepare != nil {
			say("%s: fetch and build", s.name)
			if err := s.prepare(ctx, o); err != nil {
				out.Error = err.Error()
				continue
			}
		}
		if o.blocks > 0 {
			say("%s: durability, one in flight, flood", s.name)
			if err := o.pair(ctx, chosen[0], s, out); err != nil {
				out.Error = err.Error()
			}
		}
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
	}
	r.Minutes = time.Since(begin).Minutes()
	return r, nil
}
