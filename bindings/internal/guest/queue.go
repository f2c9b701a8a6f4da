package guest

import (
	"context"
	"os"
	"sync"
	"syscall"

	"github.com/btrlog/btrlog"
)

// EventKind is a btrlog_event_kind.
type EventKind uint64

const (
	done EventKind = iota + 1
	committed
	space
	ended
	readable
	eventKinds
)

// Event is a btrlog_event.
type Event struct {
	Kind   EventKind
	Tag    uint64
	Result Result
	Err    error
	watch  *watch // nil for done
}

// watch connects an object with a queue, whose lock guards the last two fields.
type watch struct {
	queue     *queue
	tag       uint64
	queued    [eventKinds]bool
	committed uint64
}

// queue uses its eventfd under its lock, so that the descriptor is readable exactly while there are
// events, and is never used after its close. Those calls cannot block.
type queue struct {
	common
	mu     sync.Mutex
	fd     int
	events []Event
	taken  int
}

// NewQueue implements btrlog_queue_new.
func NewQueue() (h Handle, descriptor int, err error) {
	fd, _, errno := syscall.RawSyscall(syscall.SYS_EVENTFD2, 0, syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	if errno != 0 {
		return 0, 0, interrupted("new queue", os.NewSyscallError("eventfd", errno))
	}
	h, err = register(&queue{fd: int(fd)}, nil)
	return h, int(fd), err
}

// push reports whether the queue is still open.
func (q *queue) push(e Event) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed.Load() {
		return false
	}
	if w := e.watch; w != nil {
		stale := e.Kind == committed && e.Result.Number <= w.committed
		w.committed = max(w.committed, e.Result.Number)
		if stale || w.queued[e.Kind] {
			return true
		}
		w.queued[e.Kind] = true
	}
	if q.events = append(q.events, e); len(q.events) == 1 {
		_, _ = syscall.Write(q.fd, []byte{1, 7: 0}) // it fails only if the host has closed the descriptor
	}
	return true
}

func (c *common) notify(e Event) {
	if w := c.watch.Load(); w != nil {
		e.Tag = w.tag
		e.watch = w
		w.queue.push(e)
	}
}

// Poll implements btrlog_poll.
func Poll(h Handle, limit int, put func(int, Event)) (n int, err error) {
	q, err := find[*queue](h)
	if err != nil {
		return 0, err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for ; n < limit && q.taken < len(q.events); n, q.taken = n+1, q.taken+1 {
		e := q.events[q.taken]
		if e.watch != nil {
			e.watch.queued[e.Kind] = false
		}
		if e.Kind == committed {
			e.Result.Number = e.watch.committed
		}
		put(n, e)
	}
	if 2*q.taken >= len(q.events) {
		left := copy(q.events, q.events[q.taken:])
		clear(q.events[left:])
		q.events = q.events[:left]
		q.taken = 0
	}
	if n > 0 && len(q.events) == 0 {
		_, _ = syscall.Read(q.fd, make([]byte, 8)) // it fails only if the host has read the descriptor
	}
	return n, nil
}

// Submit implements btrlog_submit.
func Submit(h Handle, op *Op, tag uint64) error {
	q, err := find[*queue](h)
	if err != nil {
		return err
	}
	o, err := op.target()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(o.base().waits.Load())
	forget := context.AfterFunc(q.waits.Load(), cancel)
	start(ctx, o, op, func(r Result, err error) {
		forget()
		cancel()
		if !q.push(Event{Kind: done, Tag: tag, Result: r, Err: err}) {
			discard(r.Handle)
			Announce(err)
		}
	})
	return nil
}

type watchable interface {
	object
	// watched reports the present state to a new watch.
	watched()
}

// Watch implements btrlog_watch.
func Watch(h, of Handle, tag uint64) error {
	q, err := find[*queue](h)
	if err != nil {
		return err
	}
	o, err := find[watchable](of)
	if err != nil {
		return err
	}
	if !o.base().watch.CompareAndSwap(nil, &watch{queue: q, tag: tag}) {
		return Refuse(btrlog.ErrInvalid, "the handle is watched already")
	}
	o.watched()
	return nil
}

func (*queue) perform(context.Context, *Op) (Result, error) { return Result{}, errWrongKind }

func (q *queue) release(context.Context) error {
	q.mu.Lock()
	left := q.events[q.taken:]
	q.events = nil
	q.taken = 0
	q.mu.Unlock()
	for _, e := range left {
		discard(e.Result.Handle)
		Announce(e.Err)
	}
	return os.NewSyscallError("close", syscall.Close(q.fd))
}
