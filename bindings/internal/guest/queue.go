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
	queued    [eventKinds]bool // the queue has at most one event of each kind for a watch
	committed uint64           // the highest LSN so far, which Poll puts into the queued event
}

// queue uses its eventfd under its lock, so that the descriptor is readable exactly while there are
// events, and is never used after its close. Those calls cannot block.
type queue struct {
	common
	mu     sync.Mutex
	fd     int
	events []Event
	taken  int // the events at the front that Poll has delivered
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

// push adds an event, or merges it into a queued one of the same watch and kind. It reports whether
// the queue is still open.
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
	q.events = append(q.events, e)
	if len(q.events) == 1 {
		// An eventfd takes a counter of eight bytes.
		_, _ = syscall.Write(q.fd, []byte{1, 7: 0}) // it fails only if the host has closed the descriptor
	}
	return true
}

// notify sends an event to the queue that watches the object, if there is one.
func (c *common) notify(e Event) {
	if w := c.watch.Load(); w != nil {
		e.Tag = w.tag
		e.watch = w
		w.queue.push(e)
	}
}

// Poll implements btrlog_poll. It calls put for each event while it holds the queue's lock.
func Poll(h Handle, limit int, put func(int, Event)) (n int, err error) {
	q, err := find[*queue](h)
	if err != nil {
		return 0, err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for n < limit && q.taken < len(q.events) {
		e := q.events[q.taken]
		if e.watch != nil {
			e.watch.queued[e.Kind] = false
		}
		if e.Kind == committed {
			e.Result.Number = e.watch.committed
		}
		put(n, e)
		n++
		q.taken++
	}
	// The rest moves to the front only when half are taken, so that a long queue drains in linear
	// time.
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
	// A cancel or a close of either the object or the queue ends the operation.
	ctx, cancel := context.WithCancel(o.base().waits.Load())
	forget := context.AfterFunc(q.waits.Load(), cancel)
	start(ctx, o, op, func(r Result, err error) {
		forget()
		cancel()
		if !q.push(Event{Kind: done, Tag: tag, Result: r, Err: err}) {
			// Nobody will receive the outcome, so nobody else could close what was opened.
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

// release drops the events that the host has not taken, and closes the handles in them.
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
