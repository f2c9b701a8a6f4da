package read

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client/cache"
	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Memory, nodes and the archive all keep records that have been trimmed, discarded or deleted. Only
// the metadata says that a record is gone. So each record is checked against recent metadata when
// the caller gets it, wherever it has come from and however long it has waited in a buffer.

// Moment precedes a read of a log's metadata. The metadata shows all that was destroyed before it.
type Moment struct {
	cache  *cache.Cache
	voided uint32
	at     protocol.Time
}

// Before returns the present moment for one future reader of the named log.
func Before(c *conn.Conn, name string) Moment { return momentOf(c, c.Records.Cache(name)) }

func momentOf(c *conn.Conn, records *cache.Cache) Moment {
	return Moment{cache: records, voided: records.Voided(), at: c.Now()}
}

// IsVoid reports whether this client may have discarded or deleted records since the moment.
func (m Moment) IsVoid() bool { return m.voided != m.cache.Voided() }

// knowledge says how recent a reader's metadata is. Changes need the reader's mu.
type knowledge struct {
	at      atomic.Int64 // the protocol.Time of its Moment
	voided  atomic.Uint32
	deleted atomic.Pointer[error] // nil while the log exists
	changes atomic.Uint32         // counts new revisions and deletions
}

// learn takes note of a read of the metadata that has found the log, or else its deletion.
func (r *Reader) learn(m Moment, deletion error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	k := &r.known
	isLatest := int64(m.at) > k.at.Load()
	switch {
	case deletion != nil:
		k.deleted.Store(&deletion)
		k.changes.Add(1)
		r.cache.Empty()
	case isLatest:
		k.deleted.Store(nil)
	}
	if isLatest {
		k.at.Store(int64(m.at))
	}
	k.voided.Store(max(k.voided.Load(), m.voided))
}

func (r *Reader) knownAt() protocol.Time { return protocol.Time(r.known.at.Load()) }

func (r *Reader) isVoid() bool { return r.known.voided.Load() != r.cache.Voided() }

// Admit returns an error if record x is gone. The record was certainly in the log at the time
// "seen", which may be zero. If both that and the metadata are old, Admit waits for new metadata.
func (r *Reader) Admit(ctx context.Context, op string, x protocol.LSN, seen protocol.Time) error {
	now := r.client.Now()
	if age := now - max(seen, r.knownAt()); age >= renewAfter {
		if f := r.refreshIfDue(now); f != nil && age >= leaseTime {
			if err := r.awaitRefresh(ctx, op, f); err != nil {
				return err
			}
		}
	}
	return r.refuse(ctx, op, x)
}

// awaitRefresh does not wait long, nor in an outage, because the nodes serve records without the
// object store. A caller's short deadline does not shorten the wait, or it would end the check.
func (r *Reader) awaitRefresh(ctx context.Context, op string, f *refresh) error {
	patience := f.patience(r.client.Now())
	if patience <= 0 {
		return nil
	}
	timer := time.NewTimer(patience)
	defer timer.Stop()
	select {
	case <-f.done:
	case <-timer.C:
	case <-ctx.Done():
		return failure.Waited(op, r.name, retry.HideCause(ctx), "reading the log's metadata")
	}
	return nil
}

// patience returns how much longer a record waits for the refresh.
func (f *refresh) patience(now protocol.Time) time.Duration {
	if f.inOutage {
		return 0
	}
	return time.Duration(f.began + renewAfter - now)
}

// refuse returns an error if record x is known to be gone, or this client has destroyed it.
func (r *Reader) refuse(ctx context.Context, op string, x protocol.LSN) error {
	if err := r.exists(ctx); err != nil {
		return err
	}
	if before := r.client.TrimmedBefore(r.id); x < before {
		return r.trimmed(op, x, before)
	}
	if _, lost := r.LostAt(x); !lost {
		return nil
	}
	ctx, done := r.client.CallContext(retry.HideCause(ctx))
	defer done()
	return r.lost(ctx, op, x)
}

// exists returns an error if the log is known to be deleted. After a discard or deletion by this
// client, it insists on new metadata, even in an outage.
func (r *Reader) exists(ctx context.Context) error {
	if r.isVoid() {
		ctx, done := r.client.CallContext(meta.Again(retry.HideCause(ctx)))
		defer done()
		return r.reload(ctx)
	}
	if deletion := r.known.deleted.Load(); deletion != nil {
		r.refreshIfDue(r.client.Now()) // an operator may restore metadata that the store has lost
		return *deletion
	}
	return nil
}

// changes returns a number that differs after any news that records are gone.
func (r *Reader) changes() uint32 {
	return r.known.changes.Load() + r.cache.Voided() + r.client.Trims()
}
