package write

import (
	"slices"

	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// maxQueuedBytes is the size of the largest append that another caller may carry out. For a
	// larger one, a wake-up costs little beside its bytes.
	maxQueuedBytes = 4 << 10
	// maxAdmittedBytes bounds what a caller appends for others while it holds the lock.
	maxAdmittedBytes = 64 << 10
)

// queuedAppend is a copy of a small append that waits for window space. If it pointed to the
// caller's memory instead, no caller could keep its records on the stack, even if it never waited.
type queuedAppend struct {
	recs   [][]byte // empty if the append is too large
	buf    []byte   // holds recs
	pos    protocol.Position
	hasPos bool
	since  protocol.Time

	done        bool // another caller has carried it out, with the result below
	first, last protocol.LSN
	err         error
}

// set reuses the memory of the waiter's last append.
func (a *queuedAppend) set(since protocol.Time, pos *protocol.Position, rec []byte, recs [][]byte) {
	*a = queuedAppend{recs: a.recs[:0], buf: a.buf[:0], since: since}
	size := sizeOf(rec, recs)
	if size+len(recs)*protocol.RecordOverhead > maxQueuedBytes {
		return
	}
	if pos != nil {
		a.pos = *pos
		a.hasPos = true
	}
	a.buf = slices.Grow(a.buf, size)
	if recs == nil {
		a.add(rec)
	}
	for _, rec := range recs {
		a.add(rec)
	}
}

func (a *queuedAppend) add(rec []byte) {
	from := len(a.buf)
	a.buf = append(a.buf, rec...)
	a.recs = append(a.recs, a.buf[from:])
}

// admitQueue follows the append of wt. If it was wt's turn, it carries out the next appends of the
// queue for as long as they fit. If each waiter only woke the next, the first would be back in the
// queue before the last had left it, and every record would cost a wake-up. Callers hold mu.
func (w *Writer) admitQueue(out *transport.Outbox, wt *waiter) {
	if q := &w.space; q.awake == wt {
		admitted, bytes := 0, 0
		for _, next := range q.waiters {
			bytes += len(next.append.buf)
			if bytes > maxAdmittedBytes || !w.admit(out, &next.append) {
				break
			}
			next.signal()
			admitted++
		}
		q.waiters = slices.Delete(q.waiters, 0, admitted)
	}
	w.wakeNext(wt)
}

// admit reports whether it has ended another caller's append, with LSNs or an error. Callers hold
// mu.
func (w *Writer) admit(out *transport.Outbox, a *queuedAppend) bool {
	if len(a.recs) == 0 {
		return false
	}
	var pos *protocol.Position
	if a.hasPos {
		pos = &a.pos
	}
	// A batch of one record is stored like a single record.
	a.first, a.last, a.err = w.appendLocked(out, pos, nil, a.recs, a.since, waits)
	a.done = a.err != errNoSpace
	return a.done
}
