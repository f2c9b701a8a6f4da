package write

import (
	"context"
	"fmt"
	"sync"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/client/read"
	"github.com/btrlog/btrlog/internal/protocol"
)

// ownReader lazily opens a Reader for a Writer's log.
type ownReader struct {
	mu     sync.Mutex
	reader *read.Reader
}

// Read implements btrlog.Writer.Read.
func (w *Writer) Read(ctx context.Context, lsn protocol.LSN, dst []byte) ([]byte, error) {
	const op = "read"
	if w.client.Closed() {
		return dst, failure.Closed(op, w.name)
	}
	if before := w.client.TrimmedBefore(w.id); lsn != 0 && lsn < before {
		return dst, &failure.Error{Kind: failure.ErrTrimmed, Op: op, Log: w.name, From: lsn,
			To: before - 1}
	}
	w.mu.Lock()
	next, committed := w.machine.Next(), w.machine.Committed()
	if lsn == 0 || lsn >= next {
		w.mu.Unlock()
		return dst, failure.Invalid(op, w.name, "LSN %d has not been assigned; the next one is %d", lsn, next)
	}
	ended := w.err
	data, ok := w.machine.Cached(lsn)
	if ok && (ended == nil || lsn <= committed) {
		out, pos := append(dst, data...), w.machine.CachedPosition(lsn)
		w.mu.Unlock()
		return w.decryptCached(lsn, pos, out, len(dst))
	}
	w.mu.Unlock()
	if ended != nil && lsn > committed {
		return dst, ended
	}
	ctx = retry.HideCause(ctx)
	r, err := w.reader.get(ctx, w)
	if err != nil {
		return dst, err
	}
	return r.Read(ctx, lsn, dst)
}

func (o *ownReader) get(ctx context.Context, w *Writer) (*read.Reader, error) {
	o.mu.Lock()
	r := o.reader
	o.mu.Unlock()
	if r != nil {
		return r, nil
	}
	// Open without the lock, so that each caller waits only until its own deadline. If two callers
	// race, one Reader is discarded.
	r, err := read.Open(ctx, w.client, w.name)
	if err != nil {
		return nil, err
	}
	if w.id != r.ID() {
		return nil, &failure.Error{
			Kind: failure.ErrNotFound,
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
	out, pos := append(dst, data...), w.machine.CachedPosition(x)
	w.mu.Unlock()
	out, err := w.decryptCached(x, pos, out, len(dst))
	return out, err == nil // the ordinary read reports a key that was removed
}

// IsUnused implements conn.Opener.
func (w *Writer) IsUnused(since protocol.HistoryEntry) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.err == nil && w.owner.Epoch == since.Epoch && w.machine.Next() == since.Start
}

// decryptCached decrypts record lsn, which the writer has copied to buf[at:]. The plain text takes
// its place.
func (w *Writer) decryptCached(lsn protocol.LSN, pos protocol.Position, buf []byte, at int) ([]byte, error) {
	if w.decrypter == nil {
		return buf, nil
	}
	plain, err := w.decrypter.InPlace(lsn, pos, buf[at:])
	if err != nil {
		return buf[:at], failure.Decrypting("read", w.name, lsn, err)
	}
	return append(buf[:at], plain...), nil
}
