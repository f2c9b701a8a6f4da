// Command bench holds BtrLog's benchmarks. Without an argument, it lists its subcommands:
//
//	go run -C lab/bench .
//	go run -C lab/bench . latency -h
//
// Each subcommand is a package in lab/bench/internal, whose comment describes the method.
package main

import (
	"context"
	"fmt"
	"os"
	"slices"

	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/floor"
	"github.com/btrlog/btrlog/lab/bench/internal/databases"
	"github.com/btrlog/btrlog/lab/bench/internal/failover"
	"github.com/btrlog/btrlog/lab/bench/internal/latency"
	"github.com/btrlog/btrlog/lab/bench/internal/lstpeers"
	"github.com/btrlog/btrlog/lab/bench/internal/page"
	"github.com/btrlog/btrlog/lab/bench/internal/paper"
	"github.com/btrlog/btrlog/lab/bench/internal/raft"
	"github.com/btrlog/btrlog/lab/bench/internal/release"
	"github.com/btrlog/btrlog/lab/bench/internal/scale"
	"github.com/btrlog/btrlog/lab/bench/internal/zones"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/bench/peers"
	"github.com/btrlog/btrlog/lab/rig/stats"
	"github.com/btrlog/btrlog/lst/lstbench"
)

type command struct {
	name, summary string
	run           func(args []string) error
}

var commands = []command{
	{"databases", "pgbench and YCSB-A, by where the database's log is", databases.Main},
	{"failover", "each stage of a takeover, compared with its floor", failover.Main},
	{"latency", "one append compared with the hardware floor", latency.Main},
	{"lstpeers", "the storage engine against its targets and against other engines", lstpeers.Main},
	{"page", "all that the page of benchmarks shows, which it then writes", page.Main},
	{"paper", "the experiments of the BtrLog paper", paper.Main},
	{"profile", "the nodes' CPU profile, which guides the compiler", release.Profile},
	{"raft", "the store for hashicorp/raft compared with raft-wal and raft-boltdb", raft.Main},
	{"release", "appends, reads, followers and restarts, compared with each other and the last release", release.Main},
	{"scale", "idle requests, status, restarts and healing with 100,000 logs or 60 nodes", scale.Main},
	{"zones", "bytes across zones and latency, with and without forwarding", zones.Main},
}

// children are the roles in which the subcommands start this program again. Each recognizes its
// first argument. That argument is no subcommand, so that another build can take the role in a
// comparison.
var children = []func(args []string) (mine bool, err error){
	floor.Serve, cluster.ServeNode, serveClient, latency.Child, zones.Child,
}

func serveClient(args []string) (mine bool, err error) {
	return load.ServeClient(context.Background(), args, map[string]load.Connect{
		cluster.Kind: cluster.Connect, load.FileKind: load.ConnectFile,
	})
}

func main() {
	// These two recognize their children by the environment, and do not return in them.
	peers.Child()
	lstbench.Child()
	if len(os.Args) < 2 || slices.Contains([]string{"help", "-h", "-help", "--help"}, os.Args[1]) {
		fmt.Print(usage())
		return
	}
	err := run(os.Args[1:])
	build.Cleanup()
	if err != nil {
		fmt.Fprintf(os.Stderr, "bench %s: %v\n", os.Args[1], err)
		os.Exit(1)
	}
}

func run(args []string) error {
	for _, c := range commands {
		if c.name == args[0] {
			return c.run(args[1:])
		}
	}
	for _, child := range children {
		if mine, err := child(args); mine {
			return err
		}
	}
	return fmt.Errorf("there is no such subcommand\n\n%s", usage())
}

func usage() string {
	t := stats.NewTable("SUBCOMMAND\tMEASURES")
	for _, c := range commands {
		t.Add("%s\t%s", c.name, c.summary)
	}
	return fmt.Sprintf("Usage: go run -C lab/bench . SUBCOMMAND [FLAGS]\n\n%s\n"+
		"-h after a subcommand lists its flags. Most subcommands need root, for a network namespace.\n"+
		"\"make bench\" also lists the benchmarks that live in other modules.\n", t)
}
