package btrlog

import (
	"context"
	"fmt"
	"sync"

	"github.com/btrlog/btrlog/internal/protocol"
)

// ownReader lazily opens a Reader for a Writer's log.
type ownReader struct {
	mu     sync.Mutex
	reader *Reader
}

// Read appends the record at lsn to dst and returns the extended slice, which the caller owns.
// Unlike [Reader.Read], it can read a record as soon as Append has returned, for example to roll
// back a transaction. Do not expose uncommitted records outside this process, because a crash may
// still lose them.
//
// Uncommitted and recently committed records come from memory (see [WriterOptions.RetainRecords]).
// For older records, Read calls [Reader.Read] and returns its errors.
//
// Read returns [ErrInvalid] if lsn has not been assigned. After the writer has ended, the outcome
// of uncommitted records is unknown, so reading an uncommitted record returns the error from
// [Writer.Err].
func (w *Writer) Read(ctx context.Context, lsn LSN, dst []byte) ([]byte, error) {
	const op = "read"
	if w.client.closed() {
		return dst, closedError(op, w.name)
	}
	if before := w.client.trimmedBefore(w.id); lsn != 0 && protocol.LSN(lsn) < before {
		return dst, &Error{Kind: ErrTrimmed, Op: op, Log: w.name, From: lsn, To: LSN(before - 1)}
	}
	w.mu.Lock()
	next, committed := LSN(w.machine.Next()), LSN(w.machine.Committed())
	if lsn == 0 || lsn >= next {
		w.mu.Unlock()
		return dst, invalid(op, w.name, "LSN %d has not been assigned; the next one is %d", lsn, next)
	}
	ended := w.err
	data, ok := w.machine.Cached(protocol.LSN(lsn))
	if ok && (ended == nil || lsn <= committed) {
		out, pos := append(dst, data...), w.machine.CachedPosition(protocol.LSN(lsn))
		w.mu.Unlock()
		return w.decryptCached(lsn, pos, out, len(dst))
	}
	w.mu.Unlock()
	if ended != nil && lsn > committed {
		return dst, ended
	}
	r, err := w.reader.get(ctx, w)
	if err != nil {
		return dst, err
	}
	return r.Read(ctx, lsn, dst)
}

func (o *ownReader) get(ctx context.Context, w *Writer) (*Reader, error) {
	o.mu.Lock()
	r := o.reader
	o.mu.Unlock()
	if r != nil {
		return r, nil
	}
	// Open without the lock, so that each caller waits only until its own deadline. If two callers
	// race, one Reader is discarded.
	r, err := w.client.OpenReader(ctx, w.name)
	if err != nil {
		return nil, err
	}
	if LogID(w.id) != r.ID() {
		return nil, &Error{
			Kind: ErrNotFound,
			Op:   "read",
			Log:  w.name,
			Err:  fmt.Errorf("the log %v was deleted, and its name now belongs to another log", w.id),
		}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.reader == nil {
		o.reader = r
	}
	return o.reader, nil
}

// cached appends record x to dst if the record is committed and still in the writer's memory.
func (w *Writer) cached(x LSN, dst []byte) ([]byte, bool) {
	if x > w.Committed() {
		return nil, false
	}
	w.mu.Lock()
	data, ok := w.machine.Cached(protocol.LSN(x))
	if !ok {
		w.mu.Unlock()
		return nil, false
	}
	out, pos := append(dst, data...), w.machine.CachedPosition(protocol.LSN(x))
	w.mu.Unlock()
	out, err := w.decryptCached(x, pos, out, len(dst))
	return out, err == nil // the ordinary read reports a key that was removed
}
