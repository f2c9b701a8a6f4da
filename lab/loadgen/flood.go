package loadgen

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// Flood describes a closed loop in which every log appends random records as fast as it may.
type Flood struct {
	Logs, RecordBytes int
	// Window is the number of appends in flight, over all logs.
	Window int
	Length time.Duration
}

// Flooder is a Target that runs a Flood itself, because its Append would slow it down.
type Flooder interface {
	Flood(ctx context.Context, f Flood) (perSecond float64, err error)
}

// Run returns the appends per second. The time includes the wait for the last of them, so that a
// target gains nothing from a backlog. One failed append fails the run.
func (f Flood) Run(ctx context.Context, t Target) (perSecond float64, err error) {
	if f.Logs <= 0 || f.Window < f.Logs {
		return 0, errors.New("a flood needs at least one log, and room in the window for each")
	}
	if err := t.Open(ctx, f.Logs); err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, f.Length+time.Minute, errors.New("appends took over a minute"))
	defer cancel()
	if own, ok := t.(Flooder); ok {
		return own.Flood(ctx, f)
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	record := RandomRecord(f.RecordBytes)
	var completed atomic.Int64
	var wg sync.WaitGroup
	began := time.Now()
	for log := range f.Logs {
		w := &window{make(chan struct{}, f.Window/f.Logs), &completed, fail}
		wg.Go(func() {
			for time.Since(began) < f.Length && w.take(ctx) {
				err := t.Append(log, record, w)
				for ; errors.Is(err, ErrRefused) && ctx.Err() == nil; err = t.Append(log, record, w) {
					time.Sleep(time.Millisecond) // the target's own queue is full, so it has work
				}
				if err != nil {
					fail(err)
				}
			}
			for range cap(w.used) {
				w.take(ctx)
			}
		})
	}
	wg.Wait()
	return float64(completed.Load()) / time.Since(began).Seconds(), context.Cause(ctx)
}

// RandomRecord returns a record that cannot be compressed.
func RandomRecord(size int) []byte {
	record := make([]byte, size)
	_, _ = rand.Read(record) // it never fails
	return record
}

// window is one log's share of the appends in flight.
type window struct {
	used      chan struct{}
	completed *atomic.Int64
	fail      context.CancelCauseFunc
}

func (w *window) take(ctx context.Context) bool {
	select {
	case w.used <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// Done implements Completion.
func (w *window) Done(err error) {
	if err != nil {
		w.fail(err)
	}
	w.completed.Add(1)
	<-w.used
}
