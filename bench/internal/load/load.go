// Package load sends appends to three nodes at fixed rates and prints throughput and latency. Run
// it in the bench directory:
//
//	go run . load -rates 1000,5000,20000 -logs 8
//	go run . load -target file -dir /tmp
//
// The nodes may use all CPUs. The client is pinned to the last CPU, so it cannot starve the nodes.
// Latency runs from an append's scheduled time to its commit notification.
//
// A rate is achieved if at least 99 % of its appends commit. A missed rate is marked "void" if a
// higher rate was achieved, and "saturated" otherwise. See also the commands peers and paper.
package load

import (
	"flag"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/bench/network"
)

// Main runs the subcommand.
func Main(args []string) error {
	var plan load.Plan
	var cfg cluster.Config
	var target, rates, cpus, durability string
	var quorum int
	var asJSON bool
	f := flag.NewFlagSet("load", flag.ExitOnError)
	f.StringVar(&target, "target", cluster.Kind, "btrlog, or file: a local file with fdatasync")
	cluster.Flag(f, &cfg.Binary)
	f.StringVar(&cfg.Dir, "dir", os.TempDir(), "directory on the device that is measured")
	f.IntVar(&cfg.Nodes, "nodes", 3, "log nodes")
	f.IntVar(&quorum, "quorum", 2, "write quorum")
	f.StringVar(&durability, "durability", "disk", "disk or memory")
	f.StringVar(&rates, "rates", "1000,5000,20000", "appends per second of all logs together, one run for each")
	f.IntVar(&plan.Logs, "logs", 8, "logs at the end of a run")
	f.IntVar(&plan.FirstLogs, "first-logs", 0, "logs at the beginning of a run; more are added evenly (default: all)")
	f.IntVar(&plan.RecordBytes, "bytes", 128, "size of a record")
	f.DurationVar(&plan.Warmup, "warmup", time.Second, "warm-up time before measuring")
	f.DurationVar(&plan.Length, "length", 5*time.Second, "length of a run")
	f.DurationVar(&plan.Interval, "interval", 500*time.Millisecond,
		"length of each reporting interval in the JSON output")
	f.Uint64Var(&plan.Seed, "seed", 1, "seed of the arrivals")
	f.StringVar(&cpus, "client-cpus", load.LastCPU(),
		"CPUs to pin open-loop clients to, such as 1; all disables pinning")
	f.BoolVar(&asJSON, "json", false, "print JSON instead of a table")
	mtu := network.Flag(f)
	if err := f.Parse(args); err != nil {
		return err
	}
	if err := network.Enter(*mtu); err != nil {
		return err
	}
	client, nodes, end, err := begin(target, cpus, durability, quorum, cfg)
	if err != nil {
		return err
	}
	defer end()
	out := struct {
		load.Machine
		Target     string        `json:"target"`
		ClientCPUs string        `json:"client_cpus"`
		Points     []*load.Point `json:"points"`
	}{load.Here(cfg.Dir), target, cpus, nil}
	for text := range strings.SplitSeq(rates, ",") {
		if plan.Rate, err = strconv.ParseFloat(text, 64); err != nil {
			return err
		}
		before := nodes()
		pt, err := client.Run(plan)
		if err != nil {
			return err
		}
		pt.NodeCPU = float64(nodes()-before) / 1e3 / float64(max(1, pt.Completed))
		out.Points = append(out.Points, pt)
	}
	load.Judge(out.Points)
	if asJSON {
		return load.WriteJSON("-", out)
	}
	fmt.Printf("%s\ntarget %s, %s, %d logs, %d bytes, seed %d; the client is bound to processor %s, "+
		"the nodes are not bound\n", out.Machine, target, durability, plan.Logs, plan.RecordBytes, plan.Seed, cpus)
	fmt.Print(load.Table(out.Points))
	return nil
}

// begin starts the client, and the nodes if the client needs any. The result named nodes reports
// their CPU time.
func begin(
	target, cpus, durability string, quorum int, cfg cluster.Config,
) (client *load.Client, nodes func() time.Duration, end func(), err error) {
	work, err := os.MkdirTemp(cfg.Dir, "load-")
	if err != nil {
		return nil, nil, nil, err
	}
	remove := func() { _ = os.RemoveAll(work) }
	if target == load.FileKind {
		if client, err = load.StartClient(load.FileKind, cpus, work); err != nil {
			remove()
			return nil, nil, nil, err
		}
		return client, func() time.Duration { return 0 }, func() { client.Stop(); remove() }, nil
	}
	if target != cluster.Kind {
		remove()
		return nil, nil, nil, fmt.Errorf("no target %q; btrlog and file are here, the others in peerlogs", target)
	}
	c, err := cluster.Start(cfg)
	if err != nil {
		remove()
		return nil, nil, nil, err
	}
	stop := func() {
		if err := c.Stop(); err != nil {
			fmt.Fprintln(os.Stderr, "load:", err)
		}
		remove()
	}
	if client, err = c.Client(cpus, "load", quorum, durability); err != nil {
		stop()
		return nil, nil, nil, err
	}
	return client, c.CPUTime, func() { client.Stop(); stop() }, nil
}
