package manylogs

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/load"
)

// trickleResult is the cost of archiving many logs that are rarely written.
type trickleResult struct {
	Logs         int     `json:"logs"`
	EverySeconds float64 `json:"a_record_every_seconds"` // of each log, at a time of its own
	FlushAge     float64 `json:"flush_age_seconds"`
	Minutes      float64 `json:"minutes"` // measured time, after the warm-up
	Appended     int     `json:"appended"`
	// Puts counts the PUT attempts of all nodes that reached the store, by the kind of object.
	// PerMinute is their sum.
	Puts      map[string]int `json:"puts"`
	PerMinute float64        `json:"puts_per_minute"`
	// Others are the nodes' other requests per minute, by kind.
	Others map[string]float64 `json:"other_requests_per_minute"`
	// WorstLag is the age of the oldest record that a node did not know to be archived. It is
	// sampled every second, and the worst sample counts.
	WorstLag float64 `json:"worst_lag_seconds"`
	// Bound is the flush age plus two pack intervals and some slack. One interval is for writing
	// the pack, and one for the other nodes to read it.
	Bound  float64 `json:"lag_bound_seconds"`
	Passed bool    `json:"passed"` // at most six PUTs a minute, and no lag above the bound
}

const (
	packEvery = 40 * time.Second // the node's default
	packSlack = 10 * time.Second // grace, ticks, and the store
)

// trickle appends a record a minute to each of many logs, and counts the nodes' requests to the
// store.
func (o *options) trickle(ctx context.Context) (any, error) {
	set(&o.logs, 10_000)
	set(&o.shards, 1)
	c, client, err := o.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer c.stop()
	defer client.Close()
	res := trickleResult{
		Logs:         o.logs,
		EverySeconds: o.every.Seconds(),
		FlushAge:     o.flushAge.Seconds(),
		Puts:         map[string]int{},
		Others:       map[string]float64{},
	}
	res.Bound = (o.flushAge + 2*packEvery + packSlack).Seconds()
	writers := make([]*btrlog.Writer, o.logs)
	began := time.Now()
	err = each(ctx, o.logs, 64, func(i int) error {
		name := fmt.Sprintf("trickle-%05d", i)
		if _, err := client.Create(ctx, name, btrlog.LogOptions{FlushAge: o.flushAge}); err != nil {
			return err
		}
		w, err := client.OpenWriter(ctx, name, btrlog.WriterOptions{})
		writers[i] = w
		return err
	})
	if err != nil {
		return nil, err
	}
	fmt.Fprintf(os.Stderr, "%d logs are open after %.0f s; appending to each every %v, "+
		"with a warm-up and a measurement of %v each\n", o.logs, time.Since(began).Seconds(), o.every, o.warmUp())
	appended := make(chan int, 1)
	running, stop := context.WithCancel(ctx)
	defer stop()
	failed := make(chan error, 1)
	go func() {
		n, err := o.feed(running, writers)
		appended <- n
		failed <- err
	}()
	if err := pause(ctx, o.warmUp(), failed); err != nil {
		return nil, err
	}
	before, err := c.requests()
	if err != nil {
		return nil, err
	}
	began = time.Now()
	for time.Since(began) < o.settle {
		if err := pause(ctx, time.Second, failed); err != nil {
			return nil, err
		}
		m, err := c.Metrics(ctx, c.Addresses()...)
		if err != nil {
			return nil, err
		}
		res.WorstLag = max(res.WorstLag, m["btrlog_node_flush_lag_seconds"].Max)
	}
	after, err := c.requests()
	if err != nil {
		return nil, err
	}
	res.Minutes = time.Since(began).Minutes()
	stop()
	res.Appended = <-appended
	for what, n := range after.since(before).Total {
		who, rest, _ := strings.Cut(what, " ")
		switch {
		case who != "node":
		case strings.HasPrefix(rest, "PUT") && (strings.HasSuffix(rest, " pack") || strings.HasSuffix(rest, " arch")):
			res.Puts[rest] = n
			res.PerMinute += float64(n) / res.Minutes
		default:
			res.Others[rest] = float64(n) / res.Minutes
		}
	}
	res.Passed = res.PerMinute <= 6 && res.WorstLag <= res.Bound
	return res, nil
}

func (o *options) warmUp() time.Duration { return o.flushAge + packEvery + o.every }

// feed appends to all logs, each at its own time, until ctx ends. It waits for no acknowledgement.
func (o *options) feed(ctx context.Context, writers []*btrlog.Writer) (n int, err error) {
	rng := rand.New(rand.NewPCG(1, 1))
	order := rng.Perm(len(writers))
	record := make([]byte, 100)
	arrivals := load.Even(float64(len(writers))/o.every.Seconds(), load.Forever)
	err = load.Offer(ctx, time.Now(), arrivals, load.Timers(5*time.Millisecond), func(_, _ time.Duration) error {
		_, err := writers[order[n%len(order)]].Append(ctx, record)
		n++
		return err
	})
	return n, err
}

// pause waits, unless the feeder fails.
func pause(ctx context.Context, d time.Duration, failed <-chan error) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case err := <-failed:
		return fmt.Errorf("the appends ended: %w", err)
	case <-ctx.Done():
		return ctx.Err()
	}
}
