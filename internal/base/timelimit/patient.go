package timelimit

import (
	"context"
	"errors"
	"sync"
	"time"
)

const (
	// maxRestarts ends work that polls a slow service for something that never happens.
	maxRestarts = 100
	// leastSlow is the shortest request that can count as slow.
	leastSlow = 50 * time.Millisecond
)

var errExpired = errors.New("the limit has expired")

// Patient returns a context for work that makes a bounded number of requests, one after another. It
// is like context.WithTimeout, but its deadline restarts whenever a slow request is [Answered]. So
// a slow service makes the work slow, and only a silent one makes it fail. Quick requests restart
// nothing, because even maxRestarts of them fit into the limit.
//
// Once the work has taken half of the limit, restarts call slow with the duration of the
// request and that of the work so far, at most three times per limit. Unlike [WithoutProgress], the
// context has a Deadline, and ends with context.DeadlineExceeded.
func Patient(
	parent context.Context, limit time.Duration, slow func(request, work time.Duration),
) (_ context.Context, stop func()) {
	p := newPatient(parent, limit, slow)
	return p, p.stop
}

// newPatient returns a context that ignores [Answered] if slow is nil.
func newPatient(parent context.Context, limit time.Duration, slow func(request, work time.Duration)) *patient {
	inner, cancel := context.WithCancelCause(parent)
	p := &patient{parent: parent, inner: inner, cancel: cancel, limit: limit, began: time.Now(), slow: slow}
	p.listener = listener{moved: p.moved, outer: listenerOf(parent)}
	p.deadline = p.began.Add(limit)
	p.showAt = p.began.Add(limit / 2)
	p.timer = time.AfterFunc(limit, func() { cancel(errExpired) })
	return p
}

func (p *patient) stop() {
	p.mu.Lock()
	p.timer.Stop()
	p.mu.Unlock()
	p.cancel(nil)
}

func (p *patient) moved() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.began)/maxStretch < p.limit && p.timer.Stop() {
		p.deadline = time.Now().Add(p.limit)
		p.timer.Reset(p.limit)
	}
}

// Answered reports that a request has been answered after the given time. It does nothing unless
// ctx comes from [Patient].
func Answered(ctx context.Context, took time.Duration) {
	if took < leastSlow {
		return
	}
	p, _ := ctx.Value(patientKey{}).(*patient)
	if p == nil || took < p.limit/maxRestarts || !p.restart(took) {
		return
	}
	if p.dueToShow() {
		p.slow(took, time.Since(p.began))
	}
}

type patientKey struct{}

// patient hides its inner context from Value. Derived contexts would otherwise attach themselves to
// that one, and report an expiry as context.Canceled.
type patient struct {
	parent, inner context.Context
	cancel        context.CancelCauseFunc
	listener      listener
	limit         time.Duration
	began         time.Time
	slow          func(request, work time.Duration)
	timer         *time.Timer

	mu       sync.Mutex
	deadline time.Time
	restarts int       // requests that ran at the same time count as one
	counted  time.Time // when restarts last grew
	showAt   time.Time // the earliest time for the next call of slow
}

func (p *patient) restart(took time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.restarts == maxRestarts || !p.timer.Stop() {
		return false
	}
	now := time.Now()
	if now.Sub(p.counted) >= took {
		p.restarts++
		p.counted = now
	}
	p.deadline = now.Add(p.limit)
	p.timer.Reset(p.limit)
	return true
}

func (p *patient) dueToShow() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if now.Before(p.showAt) {
		return false
	}
	p.showAt = now.Add(p.limit / 3)
	return true
}

func (p *patient) Deadline() (time.Time, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if outer, ok := p.parent.Deadline(); ok && outer.Before(p.deadline) {
		return outer, true
	}
	return p.deadline, true
}

func (p *patient) Done() <-chan struct{} { return p.inner.Done() }

func (p *patient) Err() error {
	if context.Cause(p.inner) == errExpired {
		return context.DeadlineExceeded
	}
	return p.inner.Err()
}

func (p *patient) Value(key any) any {
	switch {
	case key == (patientKey{}) && p.slow != nil:
		return p
	case key == (listenerKey{}):
		return &p.listener
	}
	return p.parent.Value(key)
}

// AfterFunc saves each derived context a goroutine.
func (p *patient) AfterFunc(f func()) (stop func() bool) { return context.AfterFunc(p.inner, f) }
