// Package manylogs measures the cost of running many logs. It starts three nodes and an object
// store that counts requests. The command itself acts as the client. It prints one JSON object. Run
// it in the bench directory:
//
//	go run . manylogs idle       memory and files for 10,000 idle logs
//	go run . manylogs neighbour  effect of one busy log on 100 quiet logs in its shard
//	go run . manylogs trickle    archiving 10,000 logs that each get one record a minute
//	go run . manylogs deleted    time until the nodes have freed 10,000 deleted logs
//	go run . manylogs takeover   time and store requests to take over 1,000 logs
//	go run . manylogs list       listing 100,000 logs with 20 ms of store latency
//	go run . manylogs attacked   service during attacks on nodes with 66,000 logs
//	go run . manylogs dashboard  data size and CPU time of the dashboard with 10,000 logs
//
// Comments on the result types explain each field. Absolute times depend on the machine and its
// load, so rely on the ratios and counts.
package manylogs

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/bench/network"
)

// options holds the options that all measurements share.
type options struct {
	binary, dir   string
	logs, shards  int
	settle, block time.Duration
	blocks        int
	recordBytes   int
	quiet         int
	quietBytes    int
	perSecond     float64
	every         time.Duration
	flushAge      time.Duration
	storeDelay    time.Duration // of each request of a client
	only          string
}

// Child runs this process in a role that the subcommand starts, if args names one.
func Child(args []string) (mine bool, err error) {
	switch {
	case len(args) == 2 && args[0] == storeRole:
		storeProcess(args[1])
	case len(args) > 2 && args[0] == attackRole:
		attackProcess(args[1], args[2:])
	default:
		return false, nil
	}
	return true, nil
}

// Main runs the subcommand.
func Main(args []string) error {
	if len(args) == 0 || strings.HasPrefix(args[0], "-") {
		return fmt.Errorf("say what to measure: idle, neighbour, trickle, deleted, takeover, list, attacked " +
			"or dashboard; -h after it lists its flags")
	}
	var o options
	f := flag.NewFlagSet(args[0], flag.ExitOnError)
	cluster.Flag(f, &o.binary)
	f.StringVar(&o.dir, "dir", "",
		"directory for the nodes, on the device to measure (default: the directory for temporary files)")
	f.IntVar(&o.logs, "logs", 0,
		"logs (default 1000 for takeover, 100000 for list, 66000 for attacked, otherwise 10000)")
	f.IntVar(&o.shards, "shards", 0, "shards of each node (default 1; 2 for neighbour)")
	f.DurationVar(&o.settle, "settle",
		0, "idle: time limit for releasing memory; trickle: how long requests are counted (default 4m for both); "+
			"deleted: time limit for the nodes' cleanup (default 1h)")
	f.DurationVar(&o.every, "every", time.Minute, "trickle: how often each log gets a record")
	f.DurationVar(&o.flushAge, "flush-age", time.Minute, "trickle: flush age of the logs")
	f.DurationVar(&o.block, "block", 0,
		"length of a block (default 1s for neighbour, 2s for attacked, 10s for dashboard); "+
			"neighbour writes several GB to -dir and to the in-memory store")
	f.IntVar(&o.blocks, "blocks", 0, "blocks of each kind, interleaved (default 20; 5 for dashboard)")
	f.IntVar(&o.recordBytes, "record", 0,
		"record size in bytes (default 4096 for the busy log in neighbour, 128 for attacked and dashboard)")
	f.IntVar(&o.quietBytes, "quiet-record", 100, "neighbour: size of the quiet logs' records")
	f.IntVar(&o.quiet, "quiet", 100, "neighbour: quiet logs")
	mtu := network.Flag(f)
	f.Float64Var(&o.perSecond, "rate", 0,
		"appends per second (default 5 per quiet log in neighbour, 250 for attacked, 20000 for dashboard)")
	f.StringVar(&o.only, "only", "", "attacked: only the attacks whose name contains this")
	if err := f.Parse(args[1:]); err != nil {
		return err
	}
	if err := network.Enter(*mtu); err != nil {
		return err
	}
	fmt.Fprintf(os.Stderr, "MTU %d\n", network.MTU())
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	temp, err := os.MkdirTemp(o.dir, "manylogs-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(temp)
	o.dir = temp
	if err := cluster.Build(&o.binary); err != nil {
		return err
	}
	if o.settle == 0 {
		o.settle = 4 * time.Minute
		if args[0] == "deleted" {
			o.settle = time.Hour
		}
	}
	if args[0] != "dashboard" {
		set(&o.blocks, 20)
	}
	var result any
	switch args[0] {
	case "idle":
		result, err = o.idle(ctx)
	case "neighbour":
		result, err = o.neighbour(ctx)
	case "trickle":
		result, err = o.trickle(ctx)
	case "deleted":
		result, err = o.deleted(ctx)
	case "takeover":
		result, err = o.takeover(ctx)
	case "list":
		result, err = o.list(ctx)
	case "attacked":
		result, err = o.attacked(ctx)
	case "dashboard":
		result, err = o.dashboard(ctx)
	default:
		err = fmt.Errorf("cannot measure %q", args[0])
	}
	if err != nil {
		return err
	}
	return load.WriteJSON("-", result)
}

func set(p *int, def int) {
	if *p == 0 {
		*p = def
	}
}
