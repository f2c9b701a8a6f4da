package read

import (
	"cmp"
	"context"
	"errors"
	"iter"

	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/protocol"
)

const scanOp = "scan"

// chunksAhead is how many chunks a scan reads ahead of its consumer. A chunk has about chunkBytes
// and chunkRecords at most.
const chunksAhead = 3

// chunk carries consecutive records, or a final error, from the producer to the consumer.
type chunk struct {
	records []Record
	err     error
	cold    *coldChunk // backs the records if they come from the archive
	// seen is a time at which the records were certainly not gone, or zero. See follower.caughtUp.
	seen protocol.Time
}

// coldChunk is a reusable buffer for archived records. It is refilled once the consumer has moved
// past it, so that fast scans do not burden the garbage collector.
type coldChunk struct {
	records []Record
	bytes   []byte
}

// sink is where a stream's producer puts its records.
type sink struct {
	put  func(chunk) bool // false: the stream ends
	free chan *coldChunk
}

func newSink(put func(chunk) bool) *sink {
	return &sink{put: put, free: make(chan *coldChunk, chunksAhead+2)} // +2 for the consumer and the producer
}

// emptyChunk returns a recycled or new chunk.
func (s *sink) emptyChunk() *coldChunk {
	select {
	case c := <-s.free:
		return c
	default:
		return &coldChunk{}
	}
}

// recycle makes a chunk available for reuse.
func (s *sink) recycle(c *coldChunk) {
	if c == nil || cap(c.bytes) > 2*chunkBytes { // do not keep a buffer that grew for one large record
		return
	}
	c.records, c.bytes = c.records[:0], c.bytes[:0]
	select {
	case s.free <- c:
	default:
	}
}

// Scan implements btrlog.Reader.Scan.
func (r *Reader) Scan(ctx context.Context, from, to protocol.LSN, lag Lag) iter.Seq2[Record, error] {
	return r.decrypted(ctx, r.ScanStored(ctx, from, to, lag))
}

// ScanStored implements btrlog.Reader.ScanStored.
func (r *Reader) ScanStored(ctx context.Context, from, to protocol.LSN, lag Lag) iter.Seq2[Record, error] {
	return r.stream(ctx, scanOp, from, Forward, func(ctx context.Context, out *sink) error {
		from := from // the sequence may run again
		if to == 0 {
			next, complete, err := r.replay(ctx, from, out)
			if complete || err != nil {
				return err
			}
			from = next
		}
		all, err := r.bounds(ctx, from, to, lag)
		if err != nil {
			return err
		}
		return r.scanRange(ctx, all.from, all.to, out)
	})
}

// bounds gives the zeros among the arguments of a scan their meaning.
func (r *Reader) bounds(ctx context.Context, from, to protocol.LSN, lag Lag) (all extent, err error) {
	if to == 0 {
		to, err = r.End(ctx, lag) // it rereads the metadata too
		return extent{cmp.Or(from, r.View().TrimBefore, 1), to}, err
	}
	from, err = r.oldest(ctx, scanOp, from)
	return extent{from, to}, err
}

// scanRange sends the records in [first, last] to the sink. It fails if one is not committed.
func (r *Reader) scanRange(ctx context.Context, first, last protocol.LSN, out *sink) error {
	const op = scanOp
	next, err := r.produce(ctx, op, first, last, out)
	if err == nil && next <= last && ctx.Err() == nil {
		// The nodes may not know of the latest commits yet. See Read.
		tail, terr := r.Tail(ctx)
		if terr != nil {
			return terr
		}
		if tail >= next {
			next, err = r.produce(ctx, op, next, min(last, tail), out)
		}
	}
	if err == nil && next <= last && ctx.Err() == nil {
		err = &failure.Error{
			Kind:      failure.ErrNotFound,
			Op:        op,
			Log:       r.name,
			From:      next,
			To:        last,
			Retryable: true,
			Err:       errors.New("not committed"),
		}
	}
	if err == nil && next <= last {
		return context.Cause(ctx)
	}
	return err
}

func (r *Reader) oldest(ctx context.Context, op string, from protocol.LSN) (protocol.LSN, error) {
	if from != 0 {
		r.refreshIfDue(r.client.Now()) // the first record will need it
		return from, r.exists(ctx)
	}
	ctx, done := r.client.CallContext(ctx)
	defer done()
	if err := r.reload(ctx); err != nil {
		return 0, r.client.Finish(op, r.name, err)
	}
	return max(r.View().TrimBefore, 1), nil
}

// stream runs produce in a goroutine, up to chunksAhead chunks ahead of the consumer. When the
// iteration ends, stream cancels the goroutine and waits for it. "from" is the lower bound as the
// caller has named it.
func (r *Reader) stream(
	ctx context.Context, op string, from protocol.LSN, order Order,
	produce func(ctx context.Context, out *sink) error,
) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		ctx, cancel := context.WithCancelCause(ctx)
		stop := context.AfterFunc(r.client.Ctx, func() { cancel(failure.ErrClosed) })
		defer stop()
		chunks := make(chan chunk, chunksAhead)
		send := func(c chunk) bool {
			select {
			case chunks <- c:
				r.count(c.cold != nil, len(c.records))
				return true
			case <-ctx.Done():
				return false
			}
		}
		out := newSink(send)
		started := r.client.Transport.Go(func() {
			defer close(chunks)
			err := produce(ctx, out)
			if err != nil {
				send(chunk{err: err})
			}
		})
		if !started {
			yield(Record{}, failure.Closed("read", r.name))
			return
		}
		defer func() {
			cancel(nil)
			for range chunks {
			}
		}()
		s := sieve{reader: r, op: op, order: order, first: from}
		defer s.stop()
		s.introduce(ctx)
		for c := range chunks {
			more, err := s.deliver(ctx, c, yield)
			if err != nil {
				yield(Record{}, r.client.Finish("read", r.name, err))
			}
			if !more {
				return
			}
			out.recycle(c.cold)
		}
		if ctx.Err() != nil { // an interrupted stream must not appear complete
			yield(Record{}, r.client.Finish("read", r.name, failure.Waited("read", r.name, ctx, "reading")))
		}
	}
}

func (r *Reader) count(archived bool, records int) {
	if archived {
		r.coldRecords.Add(uint64(records))
	} else {
		r.hotRecords.Add(uint64(records))
	}
}

// produce sends the committed records in [from, to] to the sink and returns the next LSN.
func (r *Reader) produce(ctx context.Context, op string, from, to protocol.LSN, out *sink) (protocol.LSN, error) {
	next, to := from, min(to, protocol.MaxLSN) // the nodes know no higher LSNs, and sums would wrap
	var miss *coldMiss                         // set if the archive lacks LSN next
	nodes := pipeline{reader: r, op: op, to: to}
	defer nodes.stop()
	for next <= to && ctx.Err() == nil {
		f, err := nodes.fetch(ctx, next, miss)
		switch {
		case err != nil:
			return next, err
		case f.cold != 0:
			// If the archive lacks a record, the next fetch uses miss to determine why.
			if next, miss, err = r.produceCold(ctx, next, r.IntactThrough(next, min(to, f.cold)), miss,
				out); err != nil {
				return next, err
			}
		case len(f.records) == 0:
			return next, nil
		default:
			if !out.put(chunk{records: r.records(f.records)}) {
				return next, context.Cause(ctx)
			}
			next += protocol.LSN(len(f.records))
			miss = nil
		}
	}
	if err := context.Cause(ctx); err != nil && next <= to {
		return next, err
	}
	return next, nil
}

func (r *Reader) records(in []protocol.Record) []Record {
	out := make([]Record, len(in))
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range in {
		out[i] = r.record(in[i].LSN, in[i].Data)
		out[i].More = in[i].More
		out[i].Epoch = r.merge.EpochAt(in[i].LSN)
	}
	return out
}

// fillEpochs sets the Epoch of archived records.
func (r *Reader) fillEpochs(recs []Record) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range recs {
		recs[i].Epoch = r.merge.EpochAt(recs[i].LSN)
	}
}

// produceCold sends archived records in [from, to] to the sink, stopping at the first gap. It
// returns the next LSN, and a miss if the archive lacks that LSN. The "before" argument is the
// previous miss at the first LSN, or nil.
func (r *Reader) produceCold(
	ctx context.Context, from, to protocol.LSN, before *coldMiss, out *sink,
) (next protocol.LSN, miss *coldMiss, err error) {
	if _, has := ctx.Deadline(); !has {
		var stop func()
		ctx, stop = timelimit.WithoutProgress(ctx, r.client.Config.Timeout, "the archive brought nothing new")
		defer stop()
	}
	next = from
	lagPassed := r.listingShows(from)
	c := out.emptyChunk()
	flush := func() bool {
		if len(c.records) == 0 {
			return true
		}
		defer timelimit.Pause(ctx)() // waiting for the consumer does not count
		r.served(next - 1)
		r.fillEpochs(c.records)
		ok := out.put(chunk{records: c.records, cold: c})
		c = out.emptyChunk() // the consumer now owns the previous chunk
		return ok
	}
	for rec, err := range r.cold.Scan(ctx, from, to, r.coldWatermark()) {
		if err != nil {
			if !flush() {
				return next, nil, context.Cause(ctx)
			}
			if ctx.Err() != nil { // a cancelled read proves nothing about the archive
				return next, nil, timelimit.Why(ctx, err)
			}
			if next > from {
				before, lagPassed = nil, false // both refer to an earlier LSN
			}
			if miss = r.coldMiss(err, next, lagPassed, before); miss != nil {
				return next, miss, nil
			}
			return next, nil, err
		}
		if len(c.bytes)+len(rec.Data) > cap(c.bytes) || len(c.records) == chunkRecords {
			if !flush() {
				return next, nil, context.Cause(ctx)
			}
			if size := coldChunkSize(len(rec.Data), to-rec.LSN+1); cap(c.bytes) < size {
				c.bytes = make([]byte, 0, size)
			}
		}
		at := len(c.bytes)
		c.bytes = append(c.bytes, rec.Data...)
		kept := r.record(rec.LSN, c.bytes[at:len(c.bytes):len(c.bytes)])
		kept.More = rec.More
		c.records = append(c.records, kept)
		next = rec.LSN + 1
	}
	if !flush() {
		return next, nil, context.Cause(ctx)
	}
	return next, nil, nil
}

// coldChunkSize returns the room for some records that are like the first. A short scan gets less
// than chunkBytes, because a program may run thousands of those at once.
func coldChunkSize(first int, records protocol.LSN) int {
	all := int64(first) * int64(min(records, chunkBytes))
	return max(first, int(min(all, chunkBytes)))
}
