// Command bolt2lst copies the log and the votes of a stopped hashicorp/raft server from a
// raft-boltdb file into a new raftlst store.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"time"

	raftlst "github.com/btrlog/btrlog/integrations/raft"
	"github.com/btrlog/btrlog/integrations/raft/migrate"
)

func main() {
	segment := flag.Int64("segment-bytes", 0, "Options.SegmentBytes of the new store; 0 uses the default")
	flag.Usage = func() {
		fmt.Fprintln(flag.CommandLine.Output(), `usage: bolt2lst [flags] FILE DIR

Copies the raft-boltdb store in FILE into a new raftlst store in DIR. DIR must be empty or not exist.
Stop the server first. FILE is not changed. Keep it until the server has run with the new store.
If this command is interrupted, run it again.`)
		flag.PrintDefaults()
	}
	flag.Parse()
	if flag.NArg() != 2 {
		flag.Usage()
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	var last time.Time
	opt := raftlst.Options{SegmentBytes: *segment}
	report, err := migrate.FromBolt(ctx, flag.Arg(0), flag.Arg(1), opt, func(r migrate.Report) {
		if now := time.Now(); now.Sub(last) >= time.Second {
			last = now
			fmt.Fprintf(os.Stderr, "%d of %d entries copied, %d verified\n", r.Copied, r.Last-r.First+1, r.Verified)
		}
	})
	if err != nil {
		fmt.Fprintln(os.Stderr, "bolt2lst:", err)
		os.Exit(1)
	}
	fmt.Printf("%s: copied and verified entries %d to %d and %d keys from %s\n",
		flag.Arg(1), report.First, report.Last, report.Keys, flag.Arg(0))
	if report.Superseded > 0 {
		fmt.Printf("skipped %d older entries that a restored snapshot supersedes\n", report.Superseded)
	}
}
