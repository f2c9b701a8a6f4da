package read

import (
	"bytes"
	"context"
	"fmt"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client/cache"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/protocol"
)

const readOp = "read"

// Read implements btrlog.Reader.Read.
func (r *Reader) Read(ctx context.Context, lsn protocol.LSN, dst []byte) ([]byte, error) {
	const op = readOp
	if r.client.Closed() {
		return dst, failure.Closed(op, r.name)
	}
	if r.keyErr != nil {
		return dst, failure.Wrap(op, r.name, r.keyErr)
	}
	if lsn == 0 || lsn > protocol.MaxLSN {
		return dst, failure.Invalid(op, r.name, "LSN %d is out of range", lsn)
	}
	now := r.client.Now()
	v := r.keepLease(now)
	// The checks come first, because a call that fails must leave the array of dst as it was.
	admitted := now-r.knownAt() < leaseTime
	err := r.refuse(ctx, op, lsn)
	if err == nil && !admitted && r.inWriter(lsn) {
		admitted, err = true, r.Admit(ctx, op, lsn, 0)
	}
	if err != nil {
		return dst, r.client.Finish(op, r.name, err)
	}
	if admitted {
		if out, ok := r.fromWriter(lsn, dst); ok {
			return out, nil
		}
	}
	rec, waited, err := r.readThroughCache(ctx, lsn, v)
	if err == nil && (waited || !admitted) {
		err = r.Admit(ctx, op, lsn, 0)
	}
	if err != nil {
		return dst, r.client.Finish(op, r.name, err)
	}
	if r.decrypter == nil {
		return append(dst, rec.Data...), nil
	}
	out, err := r.decrypter.AppendOrKeep(dst, lsn, rec.Position, rec.Data)
	if err != nil {
		out, _, err = r.decryptAgain(retry.HideCause(ctx), r.decrypter, lsn, dst, err)
	}
	return out, err
}

// inWriter reports whether a writer of this client has record x in memory.
func (r *Reader) inWriter(x protocol.LSN) bool {
	for _, e := range r.client.Transport.EndpointsOf(r.id) {
		if w, ok := e.Handler().(Cache); ok && !r.archiveOnly && w.Holds(x) {
			return true
		}
	}
	return false
}

// fromWriter appends record x to dst if a writer of this client has it in memory.
func (r *Reader) fromWriter(x protocol.LSN, dst []byte) ([]byte, bool) {
	for _, e := range r.client.Transport.EndpointsOf(r.id) {
		if w, ok := e.Handler().(Cache); ok && !r.archiveOnly {
			if out, ok := w.Cached(x, dst); ok {
				return out, true
			}
		}
	}
	return nil, false
}

// readThroughCache is like readCommitted. The record's data must not be modified.
func (r *Reader) readThroughCache(ctx context.Context, x protocol.LSN, v validity) (_ Record, waited bool, _ error) {
	hit, ok := r.cache.Get(x)
	waited = !ok || !v.covers(hit)
	if ok && waited {
		r.awaitLease(ctx)
		v = r.keepLease(r.client.Now())
		hit, ok = r.kept(x, v)
	}
	if !ok && r.walks.await(ctx, x) {
		v = r.keepLease(r.client.Now())
		hit, ok = r.kept(x, v)
	}
	if ok {
		r.noteRead(x, len(hit.Data), false, v)
		return Record{LSN: x, Position: hit.Position, Data: hit.Data}, waited, nil
	}

	ctx = retry.HideCause(ctx)
	if ctx.Err() != nil {
		e := failure.Waited(readOp, r.name, ctx, "reading LSN %d", x)
		e.From, e.To = x, x
		return Record{}, true, e
	}
	ctx, done := r.client.CallContext(ctx)
	defer done()
	if err := r.refuse(ctx, readOp, x); err != nil { // the renewal may have found that
		return Record{}, true, err
	}
	rec, err := r.readCommitted(ctx, readOp, x, x)
	if err == nil {
		r.noteRead(x, len(rec.Data), true, v)
	}
	return rec, true, err
}

// kept returns record x if the cache has it and may serve it.
func (r *Reader) kept(x protocol.LSN, v validity) (cache.Hit, bool) {
	hit, ok := r.cache.Get(x)
	return hit, ok && v.covers(hit)
}

// readCommitted reads record x. If the record is missing, the error describes the gap up to the
// LSN "to".
func (r *Reader) readCommitted(ctx context.Context, op string, x, to protocol.LSN) (Record, error) {
	payload, ok, err := r.readOne(ctx, op, x, to)
	if err == nil && !ok {
		// Nodes learn of a commit only with the next append or watermark. Determine the tail before
		// reporting "not found", so that a read after Sync always finds the record.
		var tail protocol.LSN
		if tail, err = r.tail(ctx, op); err == nil && tail >= x {
			payload, ok, err = r.readOne(ctx, op, x, to)
		}
	}
	if err == nil && !ok {
		err = &failure.Error{Kind: failure.ErrNotFound, Op: op, Log: r.name, From: x, To: x, Retryable: true,
			Err: fmt.Errorf("not committed; the log is committed up to %d", r.Committed())}
	}
	return r.record(x, payload), err
}

// readOne reads one payload, and keeps what it has fetched. It returns false if no node knows that
// the record is committed.
func (r *Reader) readOne(ctx context.Context, op string, x, to protocol.LSN) ([]byte, bool, error) {
	stamp := r.cache.Stamp(r.client.Now())
	keep := func(first protocol.LSN, n int, payload func(i int) []byte) {
		r.cache.Put(stamp, first, n, func(i int) (protocol.Position, []byte) {
			rec := r.record(0, payload(i))
			return rec.Position, rec.Data
		})
	}

	f, err := r.fetch(ctx, op, x, x, 1, nil)
	for miss := (*coldMiss)(nil); err == nil && f.cold != 0; {
		lagPassed := r.listingShows(x)
		var payload []byte
		err = r.cold.ReadGroup(ctx, x, r.coldWatermark(), func(group []archive.Record) {
			first, last := group[0].LSN, group[len(group)-1].LSN
			payload = bytes.Clone(group[x-first].Data)
			r.served(last)
			r.walks.noteArchived(last)
			keep(first, len(group), func(i int) []byte { return group[i].Data })
		})
		if err == nil {
			return payload, true, nil
		}
		if miss = r.coldMiss(err, x, lagPassed, miss); miss != nil {
			f, err = r.fetch(ctx, op, x, to, 1, miss)
		}
	}
	if err != nil || len(f.records) == 0 {
		return nil, false, err
	}
	keep(x, 1, func(int) []byte { return f.records[0].Data })
	return f.records[0].Data, true, nil
}
