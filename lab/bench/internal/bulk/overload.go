package bulk

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/loadgen"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

const (
	// overload is the offered rate, as a multiple of that with a full window.
	overload      = 1.5
	overloadBlock = 300 * time.Millisecond
	// timedOneIn keeps the generator cheap. It shares a CPU with the client, and at these rates the
	// accounts of loadgen.Run would cost more than the appends.
	timedOneIn = 32
)

var smallRecord = make([]byte, 128)

func (b *bench) overloadRows(ctx context.Context) error {
	for _, dir := range []string{b.tmpfs, b.disk} {
		err := withLog(ctx, cluster.Config{Binary: b.binary, Dir: dir, Nodes: nodes},
			func(c *cluster.Cluster, w *btrlog.Writer) error { return b.compareOverload(ctx, c, w) })
		if err != nil {
			return err
		}
	}
	return nil
}

// compareOverload offers too many appends in an open loop. A full window refuses the excess at
// once, so the rate should hold, and an admitted append should wait for at most one window.
func (b *bench) compareOverload(ctx context.Context, c *cluster.Cluster, w *btrlog.Writer) (err error) {
	// The client has a CPU of its own, so that it cannot starve the nodes.
	var cpus []int
	for cpu := range runtime.NumCPU() {
		cpus = append(cpus, cpu)
	}
	defer func() { err = errors.Join(err, load.Pin(os.Getpid(), cpus...)) }()
	err = load.Pin(os.Getpid(), len(cpus)-1)
	for _, pid := range c.Pids() {
		err = errors.Join(err, load.Pin(pid, 0))
	}
	if err != nil {
		return err
	}

	var sustained, committed, p99, oneWindow []float64
	for range 1 + 3*b.blocks {
		peak, err := keepWindowFull(ctx, w)
		if err := errors.Join(err, rest(ctx, c)); err != nil {
			return err
		}
		rate, took, err := offer(ctx, w, overload*peak)
		if err := errors.Join(err, rest(ctx, c)); err != nil {
			return err
		}
		sustained = append(sustained, peak)
		committed = append(committed, rate)
		p99 = append(p99, stats.At(took, 0.99).Seconds()*1000)
		oneWindow = append(oneWindow, float64(w.Info().Window)/rate*1000)
	}

	what := "overload on " + load.Device(c.Dir)
	rate := stats.Compare(committed[1:], sustained[1:]) // the first block warms up
	b.rows.AtLeast(fmt.Sprintf("%s: %.0f appends a second over %.0f with a full window", what, rate.A, rate.B),
		rate, 0.8, 0)
	wait := stats.Compare(p99[1:], oneWindow[1:])
	b.rows.AtMost(fmt.Sprintf("%s: p99 of %.1f ms over %.1f for one window", what, wait.A, wait.B), wait, 1, 0)
	return nil
}

// keepWindowFull returns the highest rate that the log sustains.
func keepWindowFull(ctx context.Context, w *btrlog.Writer) (perSecond float64, err error) {
	before, began := w.Committed(), time.Now()
	last := before
	for last%timedOneIn != 0 || time.Since(began) < overloadBlock {
		if last, err = w.Append(ctx, smallRecord); err != nil {
			return 0, err
		}
	}
	err = w.Sync(ctx, last)
	return float64(last-before) / time.Since(began).Seconds(), err
}

// offer appends with Poisson arrivals. It returns the rate of commits, and for some of the admitted
// appends the time from the scheduled arrival to the commit.
func offer(ctx context.Context, w *btrlog.Writer, rate float64) (perSecond float64, took []time.Duration, err error) {
	type admitted struct {
		lsn btrlog.LSN
		due time.Duration
	}
	timed := make(chan admitted, int(rate*overloadBlock.Seconds())/timedOneIn+100)
	offered := make(chan error, 1)
	before, began := w.Committed(), time.Now()
	go func() {
		defer close(timed)
		arrivals := loadgen.Poisson(rand.New(rand.NewPCG(uint64(before), 1)), rate, overloadBlock)
		sleep := func(d time.Duration) { loadgen.Sleep(max(d, 50*time.Microsecond)) }
		offered <- loadgen.Offer(ctx, began, arrivals, sleep, func(due, _ time.Duration) error {
			lsn, err := w.TryAppend(smallRecord)
			if err == nil && lsn%timedOneIn == 0 {
				timed <- admitted{lsn: lsn, due: due}
			}
			if e, ok := err.(*btrlog.Error); ok && e.Kind == btrlog.ErrWindowFull { // errors.Is is slower
				return nil
			}
			return err
		})
	}()

	for a := range timed {
		if err := w.Sync(ctx, a.lsn); err != nil {
			return 0, nil, err
		}
		took = append(took, time.Since(began)-a.due)
	}
	err = errors.Join(<-offered, w.Sync(ctx, w.Info().Next-1))
	return float64(w.Committed()-before) / time.Since(began).Seconds(), took, err
}
