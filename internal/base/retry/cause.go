package retry

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
)

// Ended returns nil until ctx ends. It then returns an error that matches ctx.Err(), and has the
// text of [context.Cause] without matching that. An errgroup ends its context with the first error
// of any call, and the other calls must not seem to have failed in the same way.
//
// A cause that directly wraps [context.DeadlineExceeded] is a time limit, and so does match that.
func Ended(ctx context.Context) error {
	ctx.Value(catchUp{})
	return reasonOf(ctx)
}

// catchUp is the key whose lookup makes each hiddenCause that has ended pass that on at once.
type catchUp struct{}

func reasonOf(ctx context.Context) error {
	err := ctx.Err()
	if err == nil {
		return nil
	}
	cause := context.Cause(ctx)
	switch {
	case cause == err:
		return err
	case cause == context.DeadlineExceeded, errors.Unwrap(cause) == context.DeadlineExceeded:
		err = context.DeadlineExceeded
	}
	return &endedError{text: cause.Error(), err: err}
}

type endedError struct {
	text string
	err  error
}

func (e *endedError) Error() string { return e.text }
func (e *endedError) Unwrap() error { return e.err }

// HideCause returns a context that is like ctx, except that its cause is the result of [Ended]. A
// library calls it on its caller's context, because net/http and [Sleep] return the cause.
//
// The contexts derived from the result end a moment after ctx. [Ended] does not lag like that, so
// use it before a step that must not begin after a cancellation.
func HideCause(ctx context.Context) context.Context {
	if _, hidden := ctx.(*hiddenCause); hidden || ctx.Done() == nil {
		return ctx
	}
	return &hiddenCause{Context: ctx, values: context.WithoutCancel(ctx)}
}

// hiddenCause relies on the fact that package context finds a cause by the method Value.
type hiddenCause struct {
	context.Context
	values context.Context // has the values of Context, and no cause

	mu      sync.Mutex
	waiting map[*func()]bool // the functions of AfterFunc, each of which runs only once
}

func (c *hiddenCause) Value(key any) any {
	if key == (catchUp{}) {
		c.Context.Value(key)
		c.passOnEnd()
		return nil
	}
	err := reasonOf(c.Context)
	if err == nil {
		return c.values.Value(key)
	}
	ended, cancel := context.WithCancelCause(c.values)
	cancel(err)
	return ended.Value(key)
}

func (c *hiddenCause) passOnEnd() {
	if c.Err() == nil {
		return
	}
	c.mu.Lock()
	waiting := slices.Collect(maps.Keys(c.waiting))
	c.mu.Unlock()
	for _, f := range waiting {
		(*f)()
	}
}

// AfterFunc is how package context lets a derived context end with this one.
func (c *hiddenCause) AfterFunc(f func()) (stop func() bool) {
	once := sync.OnceFunc(f)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.waiting == nil {
		c.waiting = map[*func()]bool{}
	}
	c.waiting[&once] = true
	stopAfter := context.AfterFunc(c.Context, once)
	return func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.waiting, &once)
		return stopAfter()
	}
}
