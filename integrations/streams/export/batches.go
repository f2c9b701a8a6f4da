package export

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
)

// recordBytes is what a record adds to a batch, beside its data.
const recordBytes = 48

// errAbandoned tells a batcher that its consumer writes no more batches.
var errAbandoned = errors.New("the export takes no more batches")

// batcher fills one batch while the sink has the other. It belongs to the goroutine that reads the
// log.
type batcher struct {
	Options
	turns
	reader *btrlog.Reader
	sink   Sink       // only to release it
	next   btrlog.LSN // the first that was not read yet
	// out is unbuffered. When the consumer takes a batch, it is thus done with the one before.
	out     chan Batch
	filling buffer
	lent    buffer    // the consumer may be reading it
	lentAt  time.Time // when the sink last got a batch; zero if it was released since
	due     time.Time // when filling goes out, even if it is not full
}

// buffer is the memory of one batch.
type buffer struct {
	records  []btrlog.Record
	data     []byte // of the records, one after the other
	outgrown int    // the bytes of earlier arrays of data, which the first records still use
}

// size is what counts towards [Options.BatchBytes].
func (f *buffer) size() int { return len(f.data) + recordBytes*len(f.records) }

// memory is what the buffer keeps from the garbage collector.
func (f *buffer) memory() int64 {
	return int64(f.outgrown) + int64(cap(f.data)) + recordBytes*int64(cap(f.records))
}

// compact moves a batch that has far too much room. It leaves some, or a log that trickles would
// be copied for every record.
func (f *buffer) compact() {
	if f.memory() <= 3*int64(f.size()) {
		return
	}
	*f = buffer{records: slices.Clone(f.records), data: make([]byte, 0, 2*len(f.data))}
	for i, r := range f.records {
		f.records[i].Data = f.keep(r.Data)
	}
}

// keep returns a copy of a record's data.
func (f *buffer) keep(data []byte) []byte {
	f.data = append(f.data, data...)
	return f.data[len(f.data)-len(data) : len(f.data) : len(f.data)]
}

// batches yields the records from an LSN on. While the log is idle or waits for its turn, it yields
// empty batches, during which the consumer must not call the sink. All records before an error are
// yielded first.
func (e *exporter) batches(ctx context.Context, from, tail btrlog.LSN) iter.Seq2[Batch, error] {
	return func(yield func(Batch, error) bool) {
		ctx, cancel := context.WithCancelCause(ctx)
		b := &batcher{Options: e.Options, reader: e.reader, sink: e.sink, next: from, out: make(chan Batch)}
		var err error // set before out is closed
		go func() {
			defer close(b.out)
			err = b.read(ctx, tail)
			b.finish(ctx)
		}()
		defer func() {
			cancel(errAbandoned)
			for range b.out { // the goroutine may be blocked in flush
			}
		}()
		for batch := range b.out {
			if !yield(batch, nil) {
				return
			}
		}
		if err != nil {
			yield(Batch{}, err)
		}
	}
}

// read adds the records up to tail. With Follow, it then waits for more until it fails.
func (b *batcher) read(ctx context.Context, tail btrlog.LSN) error {
	for {
		if b.next <= tail || b.unread.first != 0 && b.isDue() {
			if err := b.takeTurn(ctx, tail); err != nil {
				return err
			}
		}
		if b.next <= tail { // it has given way
			b.rest()
			continue
		}
		if !b.Follow {
			return nil
		}
		if b.isDue() && b.unread.first == 0 {
			if err := b.flushInTurn(ctx); err != nil {
				return err
			}
		}
		b.rest()
		limited, cancel := context.WithDeadline(ctx, b.due)
		known, err := b.reader.Await(limited, b.next)
		cancel()
		// The deadline only says that the batch is due, and counts as an error that passes.
		if err != nil && (ctx.Err() != nil || !passes(err)) {
			return err
		}
		tail = max(tail, known)
	}
}

func (b *batcher) isDue() bool { return !time.Now().Before(b.due) }

// finish hands over the last records, and returns all that the batcher has of the budget. Without
// Follow, a reading that succeeds is still in its turn here, so its last batch cannot be dropped.
func (b *batcher) finish(ctx context.Context) {
	if len(b.filling.records) > 0 && !errors.Is(context.Cause(ctx), errAbandoned) {
		if ctx.Err() != nil {
			var cancel func()
			ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), lastPatience)
			defer cancel()
		}
		_ = b.flushInTurn(ctx) // the reading has failed too, and the next export finds these records
	}
	b.filling = buffer{}
	b.unpark()
	b.rest()
}

// takeTurn adds the records up to tail, or fewer if it must give way to another log.
func (b *batcher) takeTurn(ctx context.Context, tail btrlog.LSN) error {
	if err := b.beginTurn(ctx, turnBytes(b.BatchBytes)); err != nil {
		return err
	}
	if b.unread.first != 0 && b.staysUnread(ctx, tail) {
		return nil
	}
	first := b.next
	for b.next <= tail {
		last := tail
		if b.stride != 0 {
			last = min(tail, b.next+b.stride)
			b.stride = 0
		}
		if err := b.addThrough(ctx, last); err != nil {
			return err
		}
		if b.next <= last {
			b.stride = b.next - first + (b.next-first)/turnBatches
			break
		}
	}
	if b.claim != nil {
		b.claim.shrink(b.writingBytes()) // another log can read while this one's sink works
	}
	return nil
}

// addThrough adds the records up to last. If it gives way, it does so between two batches.
func (b *batcher) addThrough(ctx context.Context, last btrlog.LSN) error {
	reader := b.reader
	if b.CrossGaps {
		reader = reader.CrossingGaps(func(lost btrlog.LostRange) error {
			// The sink may have taken some of these records before they were lost.
			b.skip(max(lost.From, b.next), lost.To)
			b.next = lost.To + 1
			return nil
		})
	}
	for r, err := range b.scan(ctx, reader, last) {
		if err != nil {
			return err
		}
		if len(b.filling.records) > 0 && b.filling.size()+len(r.Data) > b.BatchBytes {
			b.flush()
			if b.mustGiveWay() {
				b.next = r.LSN
				return nil
			}
		}
		b.add(r)
	}
	b.next = max(b.next, last+1)
	return nil
}

// scan yields the records from next to last, in the form that the options ask for.
func (b *batcher) scan(ctx context.Context, r *btrlog.Reader, last btrlog.LSN) iter.Seq2[btrlog.Record, error] {
	if b.Stored {
		return r.ScanStored(ctx, b.next, last)
	}
	return r.Scan(ctx, b.next, last)
}

// add copies a record, whose data is valid only during this step of the scan.
func (b *batcher) add(r btrlog.Record) {
	f := &b.filling
	if len(f.records) == 0 {
		b.due = cmp.Or(b.since, time.Now()).Add(b.BatchAge)
	}
	if need := len(f.data) + len(r.Data); need > cap(f.data) { // earlier records keep the old array
		f.outgrown += cap(f.data)
		f.data = make([]byte, len(f.data), max(need, min(8*need, b.BatchBytes)))
	}
	r.Data = f.keep(r.Data)
	f.records = append(f.records, r)
}

// skip hands over the records so far, and then a lost range.
func (b *batcher) skip(first, last btrlog.LSN) {
	if len(b.filling.records) > 0 {
		b.flush()
	}
	b.out <- Batch{First: first, Last: last, Lost: true}
	b.lentAt = time.Now()
}

// flushInTurn is flush for a batcher that may be between turns. An empty batch needs no turn.
func (b *batcher) flushInTurn(ctx context.Context) error {
	if len(b.filling.records) > 0 {
		if err := b.beginTurn(ctx, b.writingBytes()); err != nil {
			return err
		}
	}
	b.flush()
	return nil
}

// flush hands the batch over, even an empty one. It blocks until the consumer takes it.
func (b *batcher) flush() {
	full := b.filling
	batch := Batch{Records: full.records}
	if n := len(full.records); n > 0 {
		batch.First = full.records[0].LSN
		batch.Last = full.records[n-1].LSN
		b.lentAt = time.Now()
		b.batches++
		b.largest = max(b.largest, full.size())
	}
	b.out <- batch
	// Only now is the batch before free to be overwritten.
	b.filling = buffer{records: b.lent.records[:0], data: b.lent.data[:0]}
	b.lent = full
	b.since = time.Time{}
	b.due = time.Now().Add(b.BatchAge)
}
