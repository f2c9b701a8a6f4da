package write

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client/encrypt"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/client/read"
	"github.com/btrlog/btrlog/internal/protocol"
)

// ownReader lazily opens a Reader for a Writer's log.
type ownReader struct {
	opened read.Moment // of the writer's open
	reader atomic.Pointer[read.Reader]
}

// recentFor is how long a commit counts as recent, at least. It does so at most twice as long.
const recentFor = protocol.Time(400 * time.Millisecond)

// commits says which records were committed recently. Nobody can have destroyed those earlier, so a
// rollback of new records needs no metadata.
type commits struct{ older, newer commitMark }

// commitMark says that the records above an LSN were committed no sooner than at a time.
type commitMark struct {
	above protocol.LSN
	at    protocol.Time
}

// note precedes a commit of the records above x.
func (c *commits) note(x protocol.LSN, now protocol.Time) {
	if c.newer.at == 0 || now-c.newer.at >= recentFor {
		c.older, c.newer = c.newer, commitMark{x, now}
	}
}

func (c *commits) isRecent(x protocol.LSN, now protocol.Time) bool {
	m := c.older
	if x > c.newer.above {
		m = c.newer
	}
	return m.at != 0 && x > m.above && now-m.at < 2*recentFor
}

// Read implements btrlog.Writer.Read.
func (w *Writer) Read(ctx context.Context, lsn protocol.LSN, dst []byte) ([]byte, error) {
	const op = "read"
	if w.client.Closed() {
		return dst, failure.Closed(op, w.name)
	}
	certain := !w.reader.opened.IsVoid() && lsn >= w.client.TrimmedBefore(w.id)
	w.mu.Lock()
	next, committed, ended := w.machine.Next(), w.machine.Committed(), w.err
	if lsn == 0 || lsn >= next {
		w.mu.Unlock()
		return dst, failure.Invalid(op, w.name, "LSN %d has not been assigned; the next one is %d", lsn, next)
	}
	if ended != nil && lsn > committed {
		w.mu.Unlock()
		return dst, ended
	}
	data, held := w.machine.Cached(lsn)
	if held && certain && (lsn > committed || w.commits.isRecent(lsn, w.client.Now())) {
		return w.appendAndUnlock(dst, lsn, data)
	}
	w.mu.Unlock()

	r, err := w.reader.get(ctx, w)
	if err != nil {
		return dst, err
	}
	if held {
		// The wait is bounded, and a rollback must work although its caller has given up.
		if err := r.Admit(w.client.Ctx, op, lsn, 0); err != nil {
			return dst, w.client.Finish(op, w.name, err)
		}
		w.mu.Lock()
		if data, held = w.machine.Cached(lsn); held {
			return w.appendAndUnlock(dst, lsn, data)
		}
		w.mu.Unlock()
	}
	return r.Read(ctx, lsn, dst)
}

// get begins with the writer's metadata, so that records in memory stay readable without the
// object store.
func (o *ownReader) get(ctx context.Context, w *Writer) (*read.Reader, error) {
	if r := o.reader.Load(); r != nil {
		return r, nil
	}
	w.mu.Lock()
	rec := w.metadata
	w.mu.Unlock()
	// Open without the lock, so that each caller waits only until its own deadline. If two callers
	// race, one Reader is discarded.
	ctx, done := w.client.CallContext(retry.HideCause(ctx))
	defer done()
	r, err := read.NewAt(ctx, w.client, &rec, o.opened)
	if err != nil {
		return nil, w.client.Finish("read", w.name, err)
	}
	o.reader.CompareAndSwap(nil, r)
	return o.reader.Load(), nil
}

// Holds implements read.Cache.
func (w *Writer) Holds(x protocol.LSN) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	_, ok := w.machine.Cached(x)
	return ok && x <= w.machine.Committed()
}

// Cached appends record x to dst if the record is committed and still in the writer's memory.
func (w *Writer) Cached(x protocol.LSN, dst []byte) ([]byte, bool) {
	if x > w.Committed() {
		return nil, false
	}
	w.mu.Lock()
	data, ok := w.machine.Cached(x)
	if !ok {
		w.mu.Unlock()
		return nil, false
	}
	out, err := w.appendAndUnlock(dst, x, data)
	return out, err == nil // the ordinary read reports a key that was removed
}

// IsUnused implements conn.Opener.
func (w *Writer) IsUnused(since protocol.HistoryEntry) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.err == nil && w.owner.Epoch == since.Epoch && w.machine.Next() == since.Start
}

// appendAndUnlock appends the plain text of record x, whose stored form is in the writer's memory.
// The stored form is longer, so it must not pass through dst.
func (w *Writer) appendAndUnlock(dst []byte, x protocol.LSN, stored []byte) ([]byte, error) {
	if w.decrypter == nil {
		defer w.mu.Unlock()
		return append(dst, stored...), nil
	}
	copied, pos := encrypt.NewCopy(stored), w.machine.CachedPosition(x)
	w.mu.Unlock()
	out, err := w.decrypter.AppendCopy(dst, x, pos, copied)
	if err != nil {
		return dst, failure.Decrypting("read", w.name, x, err)
	}
	return out, nil
}
