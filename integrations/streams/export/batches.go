package export

import (
	"context"
	"iter"
	"time"

	"github.com/btrlog/btrlog"
)

// recordBytes is what a record adds to a batch, beside its data.
const recordBytes = 48

// batcher fills one batch while the sink has the other. It belongs to the goroutine that reads the
// log.
type batcher struct {
	Options
	reader *btrlog.Reader
	// out is unbuffered. When the consumer takes a batch, it is thus done with the one before.
	out     chan Batch
	filling buffer
	lent    buffer    // the consumer may be reading it
	due     time.Time // when filling goes out, even if it is not full
}

// buffer is the memory of one batch.
type buffer struct {
	records []btrlog.Record
	data    []byte // of the records, one after the other
}

// batches yields the records from an LSN on. While the log is idle, it yields empty batches. All
// records before an error are yielded first.
func (e *exporter) batches(ctx context.Context, from, tail btrlog.LSN) iter.Seq2[Batch, error] {
	return func(yield func(Batch, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		b := &batcher{Options: e.Options, reader: e.reader, out: make(chan Batch)}
		var err error // set before out is closed
		go func() {
			defer close(b.out)
			err = b.read(ctx, from, tail)
			if len(b.filling.records) > 0 {
				b.flush()
			}
		}()
		defer func() {
			cancel()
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

// read adds the records from next to tail. With Follow, it then waits for more until it fails.
func (b *batcher) read(ctx context.Context, next, tail btrlog.LSN) error {
	reader := b.reader
	if b.CrossGaps {
		reader = reader.CrossingGaps(func(lost btrlog.LostRange) error {
			// The sink may have taken some of these records before they were lost.
			b.skip(max(lost.From, next), lost.To)
			next = lost.To + 1
			return nil
		})
	}
	scan := reader.Scan
	if b.Stored {
		scan = reader.ScanStored
	}
	for {
		if next <= tail {
			for r, err := range scan(ctx, next, tail) {
				if err != nil {
					return err
				}
				b.add(r)
			}
			next = max(next, tail+1)
		}
		if !b.Follow {
			return nil
		}
		if !time.Now().Before(b.due) {
			b.flush()
		}
		limited, cancel := context.WithDeadline(ctx, b.due)
		known, err := b.reader.Await(limited, next)
		cancel()
		// The deadline only says that the batch is due, and counts as an error that passes.
		if err != nil && (ctx.Err() != nil || !passes(err)) {
			return err
		}
		tail = max(tail, known)
	}
}

// add copies a record, whose data is valid only during this step of the scan.
func (b *batcher) add(r btrlog.Record) {
	f := &b.filling
	if len(f.records) > 0 && len(f.data)+len(r.Data)+recordBytes*len(f.records) > b.BatchBytes {
		b.flush()
	}
	if len(f.records) == 0 {
		b.due = time.Now().Add(b.BatchAge)
	}
	if need := len(f.data) + len(r.Data); need > cap(f.data) { // earlier records keep the old array
		f.data = make([]byte, len(f.data), max(need, min(8*need, b.BatchBytes)))
	}
	f.data = append(f.data, r.Data...)
	r.Data = f.data[len(f.data)-len(r.Data) : len(f.data) : len(f.data)]
	f.records = append(f.records, r)
}

// skip hands over the records so far, and then a lost range.
func (b *batcher) skip(first, last btrlog.LSN) {
	if len(b.filling.records) > 0 {
		b.flush()
	}
	b.out <- Batch{First: first, Last: last, Lost: true}
}

// flush hands the batch over, even an empty one. It blocks until the consumer takes it.
func (b *batcher) flush() {
	full := b.filling
	batch := Batch{Records: full.records}
	if n := len(full.records); n > 0 {
		batch.First = full.records[0].LSN
		batch.Last = full.records[n-1].LSN
	}
	b.out <- batch
	// Only now is the batch before free to be overwritten.
	b.filling = buffer{records: b.lent.records[:0], data: b.lent.data[:0]}
	b.lent = full
	b.due = time.Now().Add(b.BatchAge)
}
