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

// # The reader's cache and read-ahead
//
// A database that rolls a transaction back reads its records one by one, usually backwards. Each
// would cost a round trip to a node, or a far slower request to the object store. So the reader
// keeps what it has fetched, and fetches ahead of a caller whose direction it can guess. A
// committed record never changes, so a cached one cannot be wrong. But it can be trimmed, discarded
// or deleted, and the caller's right to read it can be revoked, and nobody tells the reader.
//
// Each [Reader] owns a [cache.Cache] of runs of consecutive records. All caches of a client share a
// [cache.Pool], which evicts the run that was used least recently, and frees those that nobody
// reads, because a reader need not be closed. Records are cached as the log stores them, so
// encrypted ones stay encrypted.
//
// # The path of a read
//
// [Reader.Read] first refuses an LSN that is known to be gone ([Reader.refuse]). It then tries
// these sources in order:
//
//  1. The window of a writer of the same client, which keeps recent records ([Reader.fromWriter]).
//  2. The cache, if the record is recent enough to be served ([validity.covers]).
//  3. A read-ahead that is under way and includes the record ([walks.await]).
//  4. The nodes, and then the archive ([Reader.readOne]). A node returns the one record. The
//     archive returns the group of records around it, and all of them go into the cache.
//
// # Read-ahead
//
// [Reader.noteRead] assigns each read to the nearest [walk], a series of reads in one direction. A
// reader tells several walks apart, because concurrent transactions interleave their reads. After
// [stepsToWalk] steps, [Reader.prefetch] loads a [window] of the records ahead into the cache, in
// the background, and the next one before the walk runs out. Nobody knows the sizes of records in
// advance, so each window takes its length from the last one, and grows at most fourfold. Windows
// from the archive are larger, because each request takes longer.
//
// Read-ahead is only a guess, so it reports no error: the read that needs a missing record will. A
// walk rests for some steps if a window meets the end of the log or fails, if its records are
// evicted before their use, or if the client is loading too many windows already.
//
// Scans need no guess, and bypass the cache, where they would only evict what others use.
// [Reader.stream] runs a producer a few chunks ahead of the caller. Forwards, a [pipeline] keeps up
// to three requests under way at the nodes. Nodes and archive deliver only in ascending order, so a
// backward scan is a [descent], which loads several windows at once and reverses each.
//
// # Invariants
//
//   - Only committed records enter the cache. They come through [Reader.fetch] or the archive,
//     which apply the rule for void copies (P8). The cache never remembers that a record is
//     missing.
//   - A cached record is served for [leaseTime] after its fetch began, or while the reader's
//     [lease] holds. A renewal rereads the metadata and, if the client uses credentials, asks a
//     node, since a client that reaches the store directly can read the metadata even after a
//     revocation. A reader in use renews in the background, at half time, so its hits do not wait.
//   - Only the metadata says that a record is gone. [Reader.Admit] checks each record against it
//     when the caller gets the record, however long that has waited in a buffer. A [sieve] does so
//     for scans. If the metadata is older than leaseTime, the check waits for a new copy, but only
//     briefly and not in an outage, because the nodes must serve reads without the object store.
//   - A reader empties its cache when it learns of a new epoch, because the open may have given
//     records up, or of the log's deletion. A discard by the same client empties it at once. Each
//     fetch takes a [cache.Stamp] before it begins, and its records are not kept if the cache was
//     emptied meanwhile.
//
// Nodes deliberately keep no list of readers to notify. A reader may therefore see a record for
// about a second after another client has destroyed it, and for longer while the store is away.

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
