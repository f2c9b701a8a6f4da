package filter

import (
	"context"
	"errors"
	"sync/atomic"
	"time"
)

var errTooSlow = errors.New("it ran out of time")

const (
	// ticksPerLimit is how finely a watchdog divides its limit.
	ticksPerLimit = 10
	shortestTick  = 100 * time.Microsecond
	// expired takes the place of a watchdog's count when a step has used up its time.
	expired = -1
)

// watchdog limits the time of each step in a series. It counts ticks instead of reading a clock. A
// pause of the whole process, however long, thus costs a step only one tick.
type watchdog struct {
	steps  atomic.Int64 // that have ended
	cancel context.CancelCauseFunc
}

// watch returns a context that ends with errTooSlow when a step takes too long. The first step
// begins now. The caller must call stop.
func watch(ctx context.Context, limit time.Duration) (context.Context, *watchdog) {
	ctx, cancel := context.WithCancelCause(ctx)
	w := &watchdog{cancel: cancel}
	go w.run(ctx, max(limit/ticksPerLimit, shortestTick))
	return ctx, w
}

func (w *watchdog) run(ctx context.Context, tick time.Duration) {
	var seen int64
	for ticks := 0; ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(tick):
		}
		ticks++
		if now := w.steps.Load(); now != seen {
			seen = now
			ticks = 0
		}
		if ticks >= ticksPerLimit && w.steps.CompareAndSwap(seen, expired) {
			w.cancel(errTooSlow)
			return
		}
	}
}

// endStep begins the next step. It fails if this one has expired in its last moment, so that the
// next is not blamed.
func (w *watchdog) endStep() error {
	steps := w.steps.Load()
	if steps == expired || !w.steps.CompareAndSwap(steps, steps+1) {
		return errTooSlow
	}
	return nil
}

func (w *watchdog) stop() { w.cancel(nil) }
