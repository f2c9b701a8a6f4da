package localdir

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/objstore"
)

// A system call on a hung disk cannot be interrupted. So each request does its work on a goroutine
// of its own, and its caller stops waiting when the context ends or the work stalls.

const (
	// defaultStallTimeout leaves a busy disk time for its syncs.
	defaultStallTimeout = time.Minute
	// slowestBytesPerSecond is the rate at which a large body earns more time.
	slowestBytesPerSecond = 1 << 20
	// maxAbandoned limits the requests that are stuck in the kernel, because each keeps a thread.
	maxAbandoned = 256
	// cancelGrace is how long a cancelled write may take to say whether it was applied.
	cancelGrace = time.Second
)

// request describes the work that watch runs.
type request struct {
	op, key string
	bytes   int
}

func (r request) writes() bool { return r.op == "put" || r.op == "delete" }

// writes has the writes whose callers still wait. Unlike with a sync.WaitGroup, one may begin
// during a wait.
type writes struct {
	ends sync.Map // its keys are channels, which close when their writes end
}

func (w *writes) begin() (end func()) {
	ended := make(chan struct{})
	w.ends.Store(ended, nil)
	return func() {
		w.ends.Delete(ended)
		close(ended)
	}
}

// await needs no deadline, because watch gives each write one.
func (w *writes) await() {
	for ended := range w.ends.Range {
		<-ended.(chan struct{})
	}
}

// watch runs work, and returns its result unless it has to be abandoned. In that case the context
// of the work ends, and discard, if not nil, gets a result that still comes.
func watch[T any](
	ctx context.Context, s *Store, r request, work func(context.Context) (T, error), discard func(T),
) (T, error) {
	var none T
	if n := s.abandoned.Load(); n >= maxAbandoned {
		return none, s.err(r.op, r.key, objstore.ErrUnavailable, fmt.Errorf("%d requests are stuck on the disk", n))
	}
	if r.writes() {
		end := s.writing.begin()
		defer end()
	}
	inner, cancel := context.WithCancel(ctx)
	defer cancel()
	limit := s.limitOf(r)
	timer := time.NewTimer(limit)
	defer timer.Stop()
	inner, stop := timelimit.OnMoved(inner, func() { timer.Reset(limit) })
	defer stop()
	var (
		value   T
		err     error
		settled atomic.Bool // by the end of the work or by its abandonment, whichever comes first
	)
	done := make(chan struct{})
	go func() {
		defer close(done)
		value, err = work(inner)
		if !settled.Swap(true) {
			return
		}
		if err == nil && discard != nil {
			discard(value)
		}
		s.abandoned.Add(-1)
	}()
	cause := s.await(ctx, r, done, timer.C)
	if cause == nil || settled.Swap(true) {
		<-done
		return value, err
	}
	s.abandoned.Add(1)
	if r.writes() {
		return none, s.err(r.op, r.key, objstore.ErrUnknown, cause)
	}
	return none, s.err(r.op, r.key, objstore.ErrUnavailable, cause)
}

// limitOf returns how long the work for a request may make no progress.
func (s *Store) limitOf(r request) time.Duration {
	limit := s.stallTimeout + time.Duration(r.bytes/slowestBytesPerSecond)*time.Second
	if r.writes() {
		limit += s.lockTimeout
	}
	return limit
}

// await waits for done, or returns the reason to give up.
func (s *Store) await(ctx context.Context, r request, done <-chan struct{}, stalled <-chan time.Time) error {
	select {
	case <-done:
		return nil
	case <-stalled:
		return fmt.Errorf("the disk of %s has not answered for %v", s.dir, s.limitOf(r))
	case <-ctx.Done():
	}
	if r.writes() {
		select {
		case <-done:
			return nil
		case <-time.After(cancelGrace):
		}
	}
	return ctx.Err()
}
