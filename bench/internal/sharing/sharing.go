// Package sharing compares a client that writes many logs with a client that writes one. Run it in
// the bench directory:
//
//	go run . sharing
//
// Three nodes write durably to one disk. Each client process writes a different number of logs, and
// the clients take turns. The load is an open loop of 128-byte records, as in the subcommand load.
//
// The first table shows latency and CPU time at fixed rates. The second shows the highest rate at
// which 99% of the appends complete and the p99 stays below 10 ms.
package sharing

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/bench/network"
	"github.com/btrlog/btrlog/internal/testkit/stats"
)

// numbers is a flag with a comma-separated list of positive integers.
type numbers []int

func (n *numbers) String() string { return fmt.Sprint(*n) }

func (n *numbers) Set(text string) error {
	*n = nil
	for word := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ',' }) {
		v, err := strconv.Atoi(word)
		if err != nil || v < 1 {
			return fmt.Errorf("%q is not a positive integer", word)
		}
		*n = append(*n, v)
	}
	return nil
}

type client struct {
	*load.Client
	name string
	logs int
}

type bench struct {
	cluster        *cluster.Cluster
	clients        []client
	blocks, rounds int
	length         time.Duration
	seed           uint64
}

// Main runs the subcommand.
func Main(args []string) (err error) {
	var b bench
	cfg := cluster.Config{Nodes: 3}
	logs, rates := numbers{1, 64, 1000}, numbers{20_000, 40_000}
	f := flag.NewFlagSet("sharing", flag.ExitOnError)
	cluster.Flag(f, &cfg.Binary)
	f.StringVar(&cfg.Dir, "dir", os.TempDir(), "directory on the disk to measure")
	f.Var(&logs, "logs", "numbers of logs; ratios are relative to the first")
	f.Var(&rates, "rates", "fixed rates, in appends per second for all logs together")
	f.IntVar(&b.blocks, "blocks", 20, "blocks for each client and fixed rate")
	f.IntVar(&b.rounds, "rounds", 3, "searches for the highest rate of each client; 0 skips them")
	f.DurationVar(&b.length, "length", 500*time.Millisecond, "length of a block; a step of a search is twice as long")
	cpus := f.String("client-cpus", load.LastCPU(), `CPUs for the clients, such as 1, or "all"`)
	before := f.String("before", "", "an older build of the benchmark program, whose client is measured too")
	mtu := network.Flag(f)
	if err := f.Parse(args); err != nil {
		return err
	}
	if len(logs) == 0 || b.blocks < 1 {
		return errors.New("-logs must not be empty, and -blocks must be positive")
	}
	if err := network.Enter(*mtu); err != nil {
		return err
	}
	if b.cluster, err = cluster.Start(cfg); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.cluster.Stop()) }()
	programs := []string{""}
	if *before != "" {
		programs = append(programs, *before)
	}
	for i, program := range programs {
		b.cluster.ClientProgram = program
		for _, n := range logs {
			c, err := b.cluster.Client(*cpus, fmt.Sprintf("c%d-", len(b.clients)), 2, "disk")
			if err != nil {
				return err
			}
			defer c.Stop()
			b.clients = append(b.clients, client{c, strconv.Itoa(n) + []string{"", ", before"}[i], n})
		}
	}
	fmt.Printf("%s; clients on CPU %s\n\n", load.Here(cfg.Dir), *cpus)
	t := stats.NewTable("appends/s\tlogs\tp50 µs\tp99 µs\tCPU µs per append\tp50 ratio\tCPU ratio")
	for _, rate := range rates {
		if err := b.fixedRate(t, rate); err != nil {
			return err
		}
	}
	fmt.Println(t)
	return b.highestRates()
}

func (b *bench) point(c client, rate float64, length time.Duration) (*load.Point, error) {
	b.seed++
	before := b.cluster.CPUTime()
	p, err := c.Run(load.Plan{
		Rate:        rate,
		Logs:        c.logs,
		RecordBytes: 128,
		Length:      length,
		Interval:    length,
		Seed:        b.seed,
	})
	if err == nil {
		p.NodeCPU = float64((b.cluster.CPUTime() - before).Microseconds()) / float64(max(1, p.Completed))
	}
	return p, err
}

func (b *bench) fixedRate(t *stats.Table, rate int) error {
	results := make([]struct{ p50, p99, cpu []float64 }, len(b.clients))
	for block := range b.blocks + 1 {
		for i, c := range b.clients {
			p, err := b.point(c, float64(rate), b.length)
			if err != nil {
				return err
			}
			if r := &results[i]; block > 0 { // the first block warms up
				r.p50, r.p99, r.cpu = append(r.p50, p.P50), append(r.p99, p.P99), append(r.cpu, p.ClientCPU+p.NodeCPU)
			}
		}
	}
	for i, r := range results {
		t.Add("%d\t%s\t%.0f\t%.0f\t%.1f\t%s\t%s", rate, b.clients[i].name, stats.Median(r.p50),
			stats.Median(r.p99), stats.Median(r.cpu),
			stats.Compare(r.p50, results[0].p50), stats.Compare(r.cpu, results[0].cpu))
	}
	return nil
}

func (b *bench) highestRates() error {
	if b.rounds < 1 {
		return nil
	}
	rates := make([][]float64, len(b.clients))
	for range b.rounds {
		for i, c := range b.clients {
			search := load.Search{First: 40_000, Factor: 1.6, Failures: 2, Refine: 2, Limit: 10 * time.Millisecond}
			best, err := search.Run(func(rate float64) (*load.Point, error) { return b.point(c, rate, 2*b.length) })
			if err != nil {
				return err
			}
			rates[i] = append(rates[i], best)
		}
	}
	t := stats.NewTable("logs\thighest rate, median\trounds\tratio")
	for i, r := range rates {
		median := stats.Median(r)
		t.Add("%s\t%.0f\t%.0f\t%.2f", b.clients[i].name, median, r, median/stats.Median(rates[0]))
	}
	fmt.Print(t)
	return nil
}
