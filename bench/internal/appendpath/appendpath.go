// Package appendpath measures the append path under load. Run it in the bench directory:
//
//	go run . appendpath pipeline  rate, latency and cost by number of appends in flight
//	go run . appendpath loss      rate with and without packet loss
//	go run . appendpath overload  an open loop at a multiple of the sustainable rate
//	go run . appendpath memory    memory durability compared with disk durability
//	go run . appendpath logs      many logs compared with one, at the same total rate
//	go run . appendpath callers   16 callers with a log each, compared with 16 on one log
//	go run . appendpath stages    latency by stage, and the cost of tracing
//	go run . appendpath sizes     cost by record size, compared with the floor and targets
//
// The client and three nodes run as separate processes on one machine, with a write quorum of two.
// The compared workloads alternate in blocks of a few tenths of a second. Each result is the median
// over one workload's blocks. Each ratio compares two medians, and its quartiles come from pairs of
// adjacent blocks. Absolute times and rates apply only to the measured machine.
package appendpath

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/bench/network"
)

type options struct {
	binary, dir  string
	flags        []string // of the nodes
	blocks       int
	length       time.Duration
	work         string
	depths       string
	clients      variants
	loss         float64
	load         float64
	rate         float64
	logs, window int
	bytes        int
	nodes        int
	segment      int64
	rest         bool
	notes        io.Writer

	// Options of the sizes command.
	disk, only, json string
	runs             int
	quick            bool
}

// variants lists other builds of this program to compare as clients.
type variants [][2]string

func (v *variants) String() string { return "" }
func (v *variants) Set(text string) error {
	name, file, ok := strings.Cut(text, "=")
	if !ok {
		return errors.New("want NAME=FILE")
	}
	*v = append(*v, [2]string{name, file})
	return nil
}

// Child runs this process in a role that the subcommand starts, if args names one.
func Child(args []string) (mine bool, err error) {
	if len(args) != 2 || args[0] != clientRole {
		return false, nil
	}
	return true, runClient(context.Background(), args[1])
}

// Main runs the subcommand.
func Main(args []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if len(args) == 0 || strings.HasPrefix(args[0], "-") {
		return errors.New("say what to measure: pipeline, loss, overload, memory, logs, callers, stages or sizes; " +
			"-h after it lists the flags")
	}
	o := options{notes: os.Stdout}
	blocks := 20
	if args[0] == "sizes" { // fewer blocks, because there are many sizes
		blocks = 5
	}
	var nodeFlags string
	f := flag.NewFlagSet("appendpath "+args[0], flag.ExitOnError)
	cluster.Flag(f, &o.binary)
	f.StringVar(&o.dir, "dir", "/dev/shm",
		"directory for the nodes' data; tmpfs is not durable, but exposes the software overhead")
	f.StringVar(&nodeFlags, "node-flags", "", "extra flags for the nodes, such as \"--spin 50us\"")
	f.IntVar(&o.blocks, "blocks", blocks, "number of blocks per workload")
	f.DurationVar(&o.length, "length", 300*time.Millisecond, "length of a block")
	f.StringVar(&o.depths, "depths", "1,2,4,16,64,512",
		"pipeline: appends in flight; c8 means 8 callers that sync after every append")
	f.Var(&o.clients, "client",
		"pipeline: NAME=FILE, another build of this program, to be compared with this one; may be repeated")
	f.Float64Var(&o.loss, "loss", 0.01, "loss, sizes: probability of packet loss in each direction")
	f.Float64Var(&o.load, "load", 1.5, "overload: offered load as a multiple of the sustainable rate")
	f.Float64Var(&o.rate, "rate", 1000, "logs: appends per second of all logs together")
	f.BoolVar(&o.rest, "rest", args[0] == "overload" || args[0] == "sizes",
		"wait before each block until the nodes have nothing to do")
	f.IntVar(&o.logs, "logs", 10_000, "logs: number of logs")
	f.IntVar(&o.nodes, "nodes", 3, "number of nodes and of replicas; the write quorum is a majority")
	f.IntVar(&o.bytes, "bytes", recordBytes, "pipeline, loss, memory, stages: size of a record")
	f.IntVar(&o.window, "window", 0, "append window of the logs (default: BtrLog's)")
	f.Int64Var(&o.segment, "segment", 0,
		"overload: segment size in bytes (default: BtrLog's); 256 MiB defers archiving until after a short block")
	f.StringVar(&o.disk, "disk", os.TempDir(), "sizes: directory on a disk, used in addition to -dir")
	f.StringVar(&o.only, "only", strings.Join(partNames(), ","), "sizes: comma-separated parts to run")
	f.IntVar(&o.runs, "runs", 5, "sizes: repetitions of the part 'alone', each with fresh processes")
	f.BoolVar(&o.quick, "quick", false, "sizes: run a short smoke test; the results are not meaningful")
	f.StringVar(&o.json, "json", "", "sizes: output file for the JSON results; - prints JSON instead of the tables")
	mtu := network.Flag(f)
	if err := f.Parse(args[1:]); err != nil {
		return err
	}
	if err := network.Enter(*mtu); err != nil {
		return err
	}
	o.flags = strings.Fields(nodeFlags)
	measure, ok := map[string]func(context.Context, *options) error{
		"pipeline": measurePipeline,
		"loss":     measureLoss,
		"overload": measureOverload,
		"memory":   measureMemory,
		"logs":     measureLogs,
		"callers":  measureCallers,
		"stages":   measureStages,
		"sizes":    measureSizes,
	}[args[0]]
	if !ok || f.NArg() > 0 {
		return fmt.Errorf("%q is not pipeline, loss, overload, memory, logs, callers, stages or sizes, "+
			"or there are arguments that are no flags", args[0])
	}
	if o.blocks < 1 || o.length <= 0 || o.nodes < 1 {
		return fmt.Errorf("%d blocks of %v, %d nodes", o.blocks, o.length, o.nodes)
	}
	var err error
	for _, dir := range []*string{&o.dir, &o.disk} { // they become parts of the store's URL
		if *dir, err = filepath.Abs(*dir); err != nil {
			return err
		}
	}
	if o.work, err = os.MkdirTemp("", "appendpath-"); err != nil {
		return err
	}
	defer os.RemoveAll(o.work)
	if err := cluster.Build(&o.binary); err != nil {
		return err
	}
	if o.json == "-" {
		o.notes = os.Stderr
	}
	fmt.Fprintf(o.notes, "MTU %d\n", network.MTU())
	return measure(ctx, &o)
}

// begin starts a cluster and one client with this program.
func (o *options) begin(ctx context.Context) (*site, *worker, error) {
	c, err := o.startSite()
	if err != nil {
		return nil, nil, err
	}
	p, err := c.client(ctx, "")
	if err != nil {
		return nil, nil, errors.Join(err, c.stop())
	}
	return c, p, nil
}

// measurePipeline compares client builds at several pipeline depths.
func measurePipeline(ctx context.Context, o *options) error {
	c, p, err := o.begin(ctx)
	if err != nil {
		return err
	}
	defer c.stop()
	names, programs := []string{"this"}, []*worker{p}
	for _, v := range o.clients {
		p, err := c.client(ctx, v[1])
		if err != nil {
			return err
		}
		names, programs = append(names, v[0]), append(programs, p)
	}
	for i, p := range programs {
		if _, err := p.order(order{Do: "open", Log: names[i], Count: 1, Window: o.window}); err != nil {
			return err
		}
	}
	var least, most *series // of this client, by the rate
	for _, depth := range strings.Split(o.depths, ",") {
		ord := order{Do: "pipeline", Bytes: o.bytes, For: o.length}
		if n, ok := strings.CutPrefix(depth, "c"); ok {
			ord.Do, depth = "callers", n
		}
		if _, err := fmt.Sscan(depth, &ord.Depth); err != nil || ord.Depth < 1 {
			return fmt.Errorf("-depths: %q", depth)
		}
		var ss []*series
		for i, p := range programs {
			ord := ord
			ord.Log = names[i]
			ss = append(ss, &series{name: names[i], run: func() (*answer, error) { return p.order(ord) }})
		}
		if err := o.turns(c, ss); err != nil {
			return err
		}
		what := fmt.Sprintf("%d in flight", ord.Depth)
		if ord.Do == "callers" {
			what = fmt.Sprintf("%d callers", ord.Depth)
		}
		table(what, ss)
		if least == nil || ss[0].median(rate) < least.median(rate) {
			least = ss[0]
		}
		if most == nil || ss[0].median(rate) > most.median(rate) {
			most = ss[0]
		}
	}
	processor := func(a *answer) float64 { return a.Processor }
	fmt.Printf("CPU time per append must fall as the rate rises. Client: %.1f µs at %.0f/s and %.1f µs at %.0f/s "+
		"(%s). All nodes: %.1f µs and %.1f µs (%s)\n",
		least.median(processor), least.median(rate), most.median(processor), most.median(rate),
		verdict(most.median(processor) < least.median(processor)),
		least.nodesMedian(), most.nodesMedian(), verdict(most.nodesMedian() < least.nodesMedian()))
	return nil
}

// measureLoss compares the rate with and without loss, at some depths.
func measureLoss(ctx context.Context, o *options) error {
	for _, depth := range []int{1, 16, 64, 512} {
		ss, err := o.lossy(ctx, order{Depth: depth, Bytes: o.bytes})
		if err != nil {
			return err
		}
		table(fmt.Sprintf("%d in flight", depth), ss)
	}
	return nil
}

// lossy measures a pipeline alternately with and without packet loss.
func (o *options) lossy(ctx context.Context, ord order) (ss []*series, err error) {
	// Use wire-sized packets in both cases, so that only the loss differs.
	if err := network.Set(network.Conditions{Wire: true}); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, network.Set(network.Conditions{})) }()
	c, p, err := o.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer c.stop()
	ord.Do, ord.Log, ord.For = "pipeline", "wal", o.length
	if _, err := p.order(order{Do: "open", Log: ord.Log, Count: 1, Window: o.window}); err != nil {
		return nil, err
	}
	for _, chance := range []float64{0, o.loss} {
		ss = append(ss, &series{name: fmt.Sprintf("%.3g %% lost", 100*chance), run: func() (*answer, error) {
			if err := network.Set(network.Conditions{Wire: true, Loss: chance}); err != nil {
				return nil, err
			}
			return p.order(ord)
		}})
	}
	return ss, o.turns(c, ss)
}

// measureOverload finds a log's sustainable rate and then offers a multiple of it.
func measureOverload(ctx context.Context, o *options) error {
	const every = 1024 // the default, so that the tracing cost is typical
	o.flags = append(o.flags, "--trace-every", fmt.Sprint(every))
	c, p, err := o.begin(ctx)
	if err != nil {
		return err
	}
	defer c.stop()
	if _, err := p.order(order{
		Do:         "open",
		Log:        "wal",
		Count:      1,
		Window:     o.window,
		TraceEvery: every,
		Segment:    o.segment,
	}); err != nil {
		return err
	}
	if err := c.apart(); err != nil {
		return err
	}
	window := o.window
	if window == 0 {
		window = 1024 // LogOptions.Window
	}
	peak, seed := 0.0, uint64(0)
	full := &series{name: "window full", run: func() (*answer, error) {
		a, err := p.order(order{Do: "pipeline", Log: "wal", Depth: window, For: o.length, Traces: true})
		if err == nil {
			peak = float64(a.Committed) / a.Seconds
		}
		return a, err
	}}
	over := &series{name: fmt.Sprintf("%.3g × offered", o.load), run: func() (*answer, error) {
		seed++
		return p.order(order{Do: "open-loop", Log: "wal", Rate: o.load * peak, Seed: seed, For: o.length, Traces: true})
	}}
	if err := o.turns(c, []*series{full, over}); err != nil {
		return err
	}
	table(fmt.Sprintf("window of %d; the client on one CPU, the nodes on another", window), []*series{full, over})
	worth := over.median(func(a *answer) float64 { return float64(window) / (float64(a.Committed) / a.Seconds) * 1e6 })
	fmt.Printf("goodput must be at least 0.8 times the rate with a full window: %s\n",
		verdict(over.median(rate) >= 0.8*full.median(rate)))
	fmt.Printf("refused immediately: %.0f %% of the offered appends\n",
		100*over.median(func(a *answer) float64 { return float64(a.Refused) / float64(max(1, a.Offered)) }))
	fmt.Printf("p99 must not exceed the time to commit one window at the measured rate (%.0f µs). "+
		"It is %.2f times that limit: %s\n", worth, over.median(p99)/worth,
		verdict(over.median(p99) <= worth))
	part := func(of func(*queue) float64) float64 {
		return over.median(func(a *answer) float64 { return of(a.Queue) })
	}
	fmt.Printf("breakdown (median p99 of the blocks): generator delay %.0f µs, admission to commit %.0f µs, "+
		"time to serve one window %.0f µs\n\n",
		part(func(q *queue) float64 { return q.Late }), part(func(q *queue) float64 { return q.Admitted }),
		part(func(q *queue) float64 { return q.Served }))
	for _, s := range []*series{full, over} {
		var all []stages
		for _, a := range s.blocks {
			all = append(all, a.Traces...)
		}
		if len(all) > 0 {
			stageTable(fmt.Sprintf("%s, %d traces, µs", s.name, len(all)), all)
		}
	}
	return nil
}

func verdict(reached bool) string {
	if reached {
		return "reached"
	}
	return "missed"
}

// measureMemory compares durabilities, one record at a time.
func measureMemory(ctx context.Context, o *options) error {
	c, p, err := o.begin(ctx)
	if err != nil {
		return err
	}
	defer c.stop()
	var ss []*series
	for _, d := range []btrlog.Durability{btrlog.Disk, btrlog.Memory} {
		if _, err := p.order(order{Do: "open", Log: string(d), Count: 1, Durability: d}); err != nil {
			return err
		}
		ss = append(ss, &series{name: string(d), run: func() (*answer, error) {
			return p.order(order{Do: "pipeline", Log: string(d), Bytes: o.bytes, Depth: 1, For: o.length})
		}})
	}
	if err := o.turns(c, ss); err != nil {
		return err
	}
	table("one in flight", ss)
	return nil
}

// measureLogs compares many logs with one at the same rate.
func measureLogs(ctx context.Context, o *options) error {
	c, p, err := o.begin(ctx)
	if err != nil {
		return err
	}
	defer c.stop()
	var ss []*series
	for _, n := range []int{1, o.logs} {
		name := fmt.Sprintf("of%d-", n)
		began := time.Now()
		if _, err := p.order(order{Do: "open", Log: name, Count: n}); err != nil {
			return err
		}
		fmt.Printf("%d logs created and opened in %v\n", n, time.Since(began).Round(time.Millisecond))
		seed := uint64(0)
		ss = append(ss, &series{name: fmt.Sprintf("%d logs", n), run: func() (*answer, error) {
			seed++
			return p.order(order{Do: "open-loop", Log: name, Rate: o.rate, Seed: seed, For: o.length})
		}})
	}
	if err := o.turns(c, ss); err != nil {
		return err
	}
	table(fmt.Sprintf("%.0f appends a second, open loop", o.rate), ss)
	return nil
}

// measureCallers compares callers that each have a log with callers that share one.
func measureCallers(ctx context.Context, o *options) error {
	const callers = 16
	c, p, err := o.begin(ctx)
	if err != nil {
		return err
	}
	defer c.stop()
	var ss []*series
	for _, n := range []int{1, callers} {
		name := fmt.Sprintf("of%d-", n)
		if _, err := p.order(order{Do: "open", Log: name, Count: n}); err != nil {
			return err
		}
		ss = append(ss, &series{name: fmt.Sprintf("%d logs", n), run: func() (*answer, error) {
			return p.order(order{Do: "callers", Log: name, Depth: callers, Bytes: o.bytes, For: o.length})
		}})
	}
	if err := o.turns(c, ss); err != nil {
		return err
	}
	table(fmt.Sprintf("%d callers that append and sync one record at a time", callers), ss)
	return nil
}
