package guest

import (
	"context"
	"sync"
	"time"
)

// sliceLength limits how long a host's thread stays in Go, where its signals are blocked.
const sliceLength = 50 * time.Millisecond

// noTime is a context whose deadline has passed. A read with it succeeds only from memory.
var noTime = func() context.Context {
	ctx, cancel := context.WithDeadline(context.Background(), time.Time{})
	cancel()
	return ctx
}()

// slice is a context with a timeout that allocates nothing, for Append and Sync. It serves one
// goroutine, and its time starts when that goroutine first asks for it. Most calls never do.
type slice struct {
	length   time.Duration
	deadline time.Time
	timer    *time.Timer
	done     chan struct{}
}

var spareSlices = sync.Pool{New: func() any {
	done := make(chan struct{})
	s := &slice{done: done, timer: time.AfterFunc(time.Hour, func() { close(done) })}
	s.timer.Stop()
	return s
}}

// newSlice returns a context that the caller must end, and must not use after that.
func newSlice(length time.Duration) *slice {
	s := spareSlices.Get().(*slice)
	s.length = length
	s.deadline = time.Time{}
	return s
}

// end keeps the slice for another call unless its timer has fired, because a closed channel cannot
// be used again.
func (s *slice) end() {
	if s.deadline.IsZero() || s.timer.Stop() {
		spareSlices.Put(s)
	}
}

func (s *slice) Deadline() (time.Time, bool) {
	if s.deadline.IsZero() {
		s.deadline = time.Now().Add(s.length)
		s.timer.Reset(s.length)
	}
	return s.deadline, true
}

func (s *slice) Done() <-chan struct{} {
	s.Deadline()
	return s.done
}

func (s *slice) Err() error {
	select {
	case <-s.done:
		return context.DeadlineExceeded
	default:
		return nil
	}
}

func (*slice) Value(any) any { return nil }
