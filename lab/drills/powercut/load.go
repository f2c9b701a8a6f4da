package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/drills/powercut/checker"
)

// load is a client on the host with one writer per log. After each cut, a new load takes the logs
// over.
type load struct {
	client *btrlog.Client
	stop   context.CancelFunc
	wg     sync.WaitGroup
	logs   []*loadedLog
}

// loadedLog is one log under load. Its goroutine owns the checker while it runs.
type loadedLog struct {
	checker *checker.Log
	w       *btrlog.Writer
	err     error // set if the load stopped early
}

// logOptions returns the options of the named log.
func logOptions(name string) btrlog.LogOptions {
	switch name {
	case "small": // segments are archived, and dropped from the nodes, all the time
		return btrlog.LogOptions{SegmentBytes: 1 << 20, FlushAge: 2 * time.Second}
	case "quiet":
		return btrlog.LogOptions{Window: 64}
	}
	return btrlog.LogOptions{}
}

// dial connects a client to the running nodes.
func (w *world) dial(ctx context.Context) error {
	quiet := slog.New(slog.NewTextHandler(io.Discard, nil))
	c, err := btrlog.Connect(ctx, btrlog.Config{
		Nodes:            w.addresses(),
		Opener:           "powercut",
		MaxDatagramBytes: 1400,
		Timeout:          2 * time.Minute,
		Logger:           quiet,
	})
	if err != nil {
		return fmt.Errorf("connect to the nodes: %w", err)
	}
	w.load = &load{client: c, stop: func() {}}
	return nil
}

// connect reopens and checks all logs. It returns the control log's verdict separately.
func (w *world) connect(
	ctx context.Context, everything bool,
) (verdicts []checker.Verdict, control *checker.Verdict, err error) {
	if err := w.dial(ctx); err != nil {
		return nil, nil, err
	}
	l, c := w.load, w.load.client
	for _, j := range w.logs {
		if _, err := c.Create(ctx, j.Name, logOptions(j.Name)); err != nil && !errors.Is(err, btrlog.ErrExists) {
			return nil, nil, fmt.Errorf("create log %s: %w", j.Name, err)
		}
		writer, v := open(ctx, c, j, everything)
		verdicts = append(verdicts, v)
		if writer != nil {
			l.logs = append(l.logs, &loadedLog{checker: j, w: writer})
		}
	}
	if w.control != nil {
		_, v := open(ctx, c, w.control, true)
		control, w.control = &v, nil
	}
	return verdicts, control, nil
}

// recent is the number of records verified after each cut. The final check reads all records.
const recent = 3000

func open(ctx context.Context, c *btrlog.Client, j *checker.Log, everything bool) (*btrlog.Writer, checker.Verdict) {
	failed := func(err error) checker.Verdict {
		return checker.Verdict{Name: j.Name, Acknowledged: j.Acked(), Lost: j.Acked(), Problems: []string{err.Error()}}
	}
	writer, err := c.OpenWriter(ctx, j.Name, btrlog.WriterOptions{})
	if err != nil {
		return nil, failed(fmt.Errorf("open: %w", err))
	}
	tail := uint64(writer.Info().Recovered)
	from := uint64(1)
	if !everything && tail > recent {
		from = tail - recent
	}
	r, err := c.OpenReader(ctx, j.Name)
	if err != nil {
		return writer, failed(fmt.Errorf("open for reading: %w", err))
	}
	return writer, j.Recovered(tail, from, func(record func(uint64, []byte)) error {
		if tail == 0 {
			return nil
		}
		for rec, err := range r.Scan(ctx, btrlog.LSN(from), btrlog.LSN(tail)) {
			if err != nil {
				return err
			}
			record(uint64(rec.LSN), rec.Data)
		}
		return nil
	})
}

// run lets all writers append until the end method is called.
func (l *load) run(seed uint64) {
	ctx, stop := context.WithCancel(context.Background())
	l.stop = stop
	for i, g := range l.logs {
		l.wg.Add(1)
		go func() {
			defer l.wg.Done()
			g.err = g.append(ctx, rand.New(rand.NewPCG(seed, uint64(i))))
			g.checker.Acknowledged(uint64(g.w.Committed()))
		}()
	}
}

func (g *loadedLog) append(ctx context.Context, rng *rand.Rand) error {
	for ctx.Err() == nil {
		var last btrlog.LSN
		for range 1 + rng.IntN(16) { // in flight together
			n := 1
			if rng.IntN(10) == 0 {
				n = 2 + rng.IntN(7)
			}
			first, end, err := g.w.AppendBatch(ctx, g.checker.Next(n))
			if err != nil {
				return ended(ctx, err)
			}
			if err := g.checker.Appended(uint64(first), uint64(end)); err != nil {
				return err
			}
			last = end
		}
		if err := g.w.Sync(ctx, last); err != nil {
			return ended(ctx, err)
		}
		g.checker.Acknowledged(uint64(last))
	}
	return nil
}

// ended returns err, or nil if the load was cancelled.
func ended(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// committed is the sum over all logs.
func (l *load) committed() uint64 {
	var sum uint64
	for _, g := range l.logs {
		sum += uint64(g.w.Committed())
	}
	return sum
}

// quiesce waits until acks stop arriving, so that those in flight at the cut are counted.
func (l *load) quiesce() {
	last, since := l.committed(), time.Now()
	for time.Since(since) < 150*time.Millisecond {
		time.Sleep(10 * time.Millisecond)
		if now := l.committed(); now != last {
			last, since = now, time.Now()
		}
	}
}

// end stops the writers as if their host had crashed, and returns their earlier errors.
func (l *load) end() error {
	l.stop()
	l.client.Close()
	l.wg.Wait()
	var errs []error
	for _, g := range l.logs {
		if g.err != nil {
			errs = append(errs, fmt.Errorf("log %s: %w", g.checker.Name, g.err))
		}
	}
	l.logs = nil
	return errors.Join(errs...)
}
