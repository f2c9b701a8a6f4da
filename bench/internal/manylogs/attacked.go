package manylogs

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/internal/testkit/stats"
)

// attackedResult compares one writer's appends with and without an attack, in alternating blocks.
// Throughout, a visitor repeatedly opens and reads a log. Each visit uses a new client that knows
// only the nodes.
type attackedResult struct {
	Logs        int            `json:"logs"` // that each node knows
	PerSecond   float64        `json:"appends_per_second"`
	RecordBytes int            `json:"record_bytes"`
	Blocks      int            `json:"blocks_of_each_kind"`
	VisitBound  float64        `json:"visit_bound_seconds"`
	Attacks     []besideAttack `json:"attacks"`
	Passed      bool           `json:"passed"` // all attacks
}

// besideAttack contains the results of one attack and of its control blocks.
type besideAttack struct {
	Attack string `json:"attack"`
	// Latencies run from the scheduled time of an append to the end of its Sync. They are medians
	// over the blocks.
	P50ms      float64    `json:"p50_ms"`
	P99ms      float64    `json:"p99_ms"`
	QuietP50ms float64    `json:"p50_without_ms"`
	QuietP99ms float64    `json:"p99_without_ms"`
	Ratio      float64    `json:"ratio_p99"` // the median over the pairs of blocks
	Spread     [2]float64 `json:"ratio_p99_quartiles"`
	visits
	Did attackReport `json:"attacker"`
	// Passed is true if the ratio is at most 2, each block had at least one visit, and every visit
	// finished within the bound.
	Passed bool `json:"passed"`

	attack        attack
	with, without side
	ratios        []float64
}

// visits are opens and reads during the attack.
type visits struct {
	Opens       int     `json:"opens"` // with one append and its Sync
	Reads       int     `json:"reads"` // of all records of the log
	Failed      int     `json:"failed_or_late"`
	SlowestOpen float64 `json:"slowest_open_seconds"`
	SlowestRead float64 `json:"slowest_read_seconds"`
}

const (
	visitBound = 5 * time.Second
	visitPause = 100 * time.Millisecond
	// The visitor opens one log, again and again, and reads all records of another.
	openedLog   = "opened"
	readLog     = "read"
	readRecords = 1000
	warmUps     = 5 // blocks to skip while the nodes are still persisting their new logs
)

func (o *options) attacked(ctx context.Context) (any, error) {
	set(&o.logs, 66_000)
	set(&o.shards, 1)
	set(&o.recordBytes, 128)
	if o.perSecond == 0 {
		o.perSecond = 250
	}
	if o.block == 0 {
		o.block = 2 * time.Second
	}
	c, client, err := o.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer c.stop()
	defer client.Close()
	began := time.Now()
	if err := c.populate(ctx, o.logs, true); err != nil {
		return nil, err
	}
	fmt.Fprintf(os.Stderr, "the nodes know %d logs after %.0f s\n", o.logs, time.Since(began).Seconds())
	var w *btrlog.Writer
	for name, records := range map[string]int{openedLog: 1, readLog: readRecords, "steady": 1} {
		filled, err := o.fill(ctx, client, name, records)
		if err != nil {
			return nil, err
		}
		if name == "steady" {
			w = filled
		}
	}
	for range warmUps {
		if err := o.attackedBlock(ctx, c, w, new(besideAttack), false); err != nil {
			return nil, err
		}
	}
	res := attackedResult{Logs: o.logs, PerSecond: o.perSecond, RecordBytes: o.recordBytes, Blocks: o.blocks,
		VisitBound: visitBound.Seconds(), Passed: true}
	for _, a := range attacks {
		if strings.Contains(a.name, o.only) {
			res.Attacks = append(res.Attacks, besideAttack{Attack: a.name, attack: a})
		}
	}
	for i := range o.blocks {
		for j := range res.Attacks {
			if err := o.attackedPair(ctx, c, w, &res.Attacks[j], i); err != nil {
				return nil, err
			}
		}
	}
	for j := range res.Attacks {
		res.Attacks[j].sum(o.blocks)
		res.Passed = res.Passed && res.Attacks[j].Passed
	}
	return res, nil
}

func (b *besideAttack) sum(blocks int) {
	b.P50ms, b.P99ms = stats.At(b.with.p50, 0.5), stats.At(b.with.p99, 0.5)
	b.QuietP50ms, b.QuietP99ms = stats.At(b.without.p50, 0.5), stats.At(b.without.p99, 0.5)
	b.Ratio, b.Spread = stats.At(b.ratios, 0.5), [2]float64{stats.At(b.ratios, 0.25), stats.At(b.ratios, 0.75)}
	b.Passed = b.Ratio <= 2 && b.Opens >= blocks && b.Reads >= blocks && b.Failed == 0
}

// attackedPair runs the i-th block with the attack, and the i-th without.
func (o *options) attackedPair(ctx context.Context, c *site, w *btrlog.Writer, b *besideAttack, i int) error {
	for _, with := range []bool{i%2 == 0, i%2 != 0} {
		if err := o.attackedBlock(ctx, c, w, b, with); err != nil {
			return err
		}
	}
	b.ratios = append(b.ratios, b.with.p99[i]/b.without.p99[i])
	fmt.Fprintf(os.Stderr, "block %d: p99 %.2f ms under attack (%s), %.2f ms otherwise\n",
		i+1, b.with.p99[i], b.Attack, b.without.p99[i])
	return nil
}

// fill creates a log with some records, and returns its writer.
func (o *options) fill(ctx context.Context, client *btrlog.Client, name string, records int) (*btrlog.Writer, error) {
	if _, err := client.Create(ctx, name, btrlog.LogOptions{}); err != nil {
		return nil, err
	}
	w, err := client.OpenWriter(ctx, name, btrlog.WriterOptions{})
	if err != nil {
		return nil, err
	}
	for range records {
		if _, err := w.Append(ctx, make([]byte, o.recordBytes)); err != nil {
			return nil, err
		}
	}
	return w, w.Sync(ctx, btrlog.LSN(records))
}

// attackedBlock appends at a fixed rate for the length of a block, with or without the attack.
func (o *options) attackedBlock(ctx context.Context, c *site, w *btrlog.Writer, b *besideAttack, with bool) error {
	latencies, seen := &b.without, new(visits)
	end := func() (attackReport, error) { return attackReport{}, nil }
	if with {
		latencies, seen = &b.with, &b.visits
		var err error
		if end, err = b.attack.start(ctx, c.Addresses()); err != nil {
			return err
		}
	}
	stop := make(chan struct{})
	var visitor sync.WaitGroup
	visitor.Go(func() { seen.visit(ctx, c, stop) })
	took, err := cluster.Steady(ctx, w, o.perSecond, o.block, o.recordBytes)
	close(stop)
	visitor.Wait()
	did, endErr := end()
	b.Did.Sent += did.Sent
	b.Did.Held += did.Held
	b.Did.Answered += did.Answered
	latencies.add(took)
	return errors.Join(err, endErr)
}

// visit opens and reads a log until stop is closed, at least once.
func (v *visits) visit(ctx context.Context, c *site, stop <-chan struct{}) {
	for {
		if err := v.once(ctx, c); err != nil {
			v.Failed++
			fmt.Fprintln(os.Stderr, "a visitor failed:", err)
		}
		select {
		case <-stop:
			return
		case <-time.After(visitPause):
		}
	}
}

func (v *visits) once(ctx context.Context, c *site) error {
	cfg := btrlog.Config{Opener: "visitor", Timeout: visitBound, Nodes: c.Addresses()}
	began := time.Now()
	open, cancel := context.WithTimeout(ctx, visitBound)
	defer cancel()
	client, err := btrlog.Connect(open, cfg)
	if err != nil {
		return err
	}
	defer client.Close()
	w, err := client.OpenWriter(open, openedLog, btrlog.WriterOptions{})
	if err != nil {
		return err
	}
	lsn, err := w.Append(open, []byte("visit"))
	if err == nil {
		err = w.Sync(open, lsn)
	}
	if err == nil {
		err = w.Close(open)
	}
	if err != nil {
		return err
	}
	v.Opens++
	v.SlowestOpen = max(v.SlowestOpen, time.Since(began).Seconds())
	began = time.Now()
	read, cancel := context.WithTimeout(ctx, visitBound)
	defer cancel()
	r, err := client.OpenReader(read, readLog)
	if err != nil {
		return err
	}
	records := 0
	for _, err := range r.Scan(read, 1, readRecords) {
		if err != nil {
			return err
		}
		records++
	}
	if records != readRecords {
		return fmt.Errorf("read %d of %d records", records, readRecords)
	}
	v.Reads++
	v.SlowestRead = max(v.SlowestRead, time.Since(began).Seconds())
	return nil
}
