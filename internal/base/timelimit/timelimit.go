// Package timelimit cancels work that has stopped making progress. An overall deadline would also
// cancel long but healthy work, such as listing a large archive. This package's timer instead
// restarts whenever the work makes progress.
//
// The caller sets a limit with [WithoutProgress]. Code that receives the context reports progress
// with [Progress] or [Reader]. These two functions do nothing if the context has no limit. If
// limits are nested, progress restarts only the innermost one. The bytes of a large transfer
// restart them all; see [Moved].
package timelimit

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"
)

// watch is one limit.
type watch struct {
	limit time.Duration
	timer *time.Timer

	mu     sync.Mutex
	pauses int // pauses in effect
}

type watchKey struct{}

func of(ctx context.Context) *watch {
	w, _ := ctx.Value(watchKey{}).(*watch)
	return w
}

// WithoutProgress returns a context that is canceled if the work makes no progress within the
// limit. [Why] then returns an error that wraps context.DeadlineExceeded. The error's text begins
// with the given string, for example "the listing returned no log". Call the returned stop function
// when the work is done.
func WithoutProgress(ctx context.Context, limit time.Duration, what string) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	w := &watch{limit: limit}
	w.timer = time.AfterFunc(limit, func() { cancel(&stalled{what, limit}) })
	ctx = context.WithValue(ctx, listenerKey{}, &listener{moved: func() { w.begin(0) }, outer: listenerOf(ctx)})
	return context.WithValue(ctx, watchKey{}, w), func() {
		w.pause() // never resumed, so late progress cannot restart the timer
		cancel(nil)
	}
}

// Progress restarts the timer of the context's limit.
func Progress(ctx context.Context) {
	if w := of(ctx); w != nil {
		w.begin(0)
	}
}

// Pause suspends the limit while the work waits for something external, such as the consumer of its
// output. Calling the returned resume function restarts the timer from zero.
func Pause(ctx context.Context) (resume func()) {
	w := of(ctx)
	if w == nil {
		return func() {}
	}
	w.pause()
	return func() { w.begin(1) }
}

func (w *watch) pause() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.pauses++
	w.timer.Stop()
}

// begin ends the given number of pauses, and restarts the timer if none remain.
func (w *watch) begin(pauses int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.pauses -= pauses; w.pauses == 0 {
		w.timer.Reset(w.limit)
	}
}

// Reader wraps r so that every read that returns data counts as progress. It includes [Metered].
func Reader(ctx context.Context, r io.Reader) io.Reader {
	r = Metered(ctx, r)
	if w := of(ctx); w != nil {
		return &reader{r, w}
	}
	return r
}

type reader struct {
	io.Reader
	watch *watch
}

func (r *reader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if n > 0 {
		r.watch.begin(0)
	}
	return n, err
}

// Writer wraps w so that the limit is paused during each write.
func Writer(ctx context.Context, w io.Writer) io.Writer { return &writer{w, ctx} }

type writer struct {
	io.Writer
	ctx context.Context
}

func (w *writer) Write(p []byte) (int, error) {
	defer Pause(w.ctx)()
	return w.Writer.Write(p)
}

// Why returns the cause of the context's cancellation if err is not nil and ctx has ended.
// Otherwise it returns err.
func Why(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// WhyAfterRetries is [Why] for work that repeats failed requests. A limit that expires between two
// attempts only says that they took too long, so the result also has the text of the last failure.
func WhyAfterRetries(ctx context.Context, err error) error {
	why := Why(ctx, err)
	isEcho := errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
	if isEcho || !errors.As(why, new(*stalled)) {
		return why
	}
	return fmt.Errorf("%w, after this error: %s", why, err.Error())
}

// stalled is the error for an expired limit.
type stalled struct {
	what  string
	limit time.Duration
}

func (s *stalled) Error() string { return fmt.Sprintf("%s for %v", s.what, s.limit) }
func (s *stalled) Unwrap() error { return context.DeadlineExceeded }
