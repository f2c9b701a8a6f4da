package export

import (
	"context"
	"iter"
	"time"

	"github.com/btrlog/btrlog"
)

// recordBytes is what a record adds to a batch, beside its data.
const recordBytes = 48

// batcher fills one batch while the sink has the other.
type batcher struct {
	*exporter
	out     chan Batch // unbuffered: when the consumer takes a batch, it is done with the one before
	buffers [2]struct {
		records []btrlog.Record
		data    []byte
	}
	due time.Time
}

// batches yields the records from an LSN on. While the log is idle, it yields empty batches. All
// records before an error are yielded first.
func (e *exporter) batches(ctx context.Context, from, tail btrlog.LSN) iter.Seq2[Batch, error] {
	return func(yield func(Batch, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		b := &batcher{exporter: e, out: make(chan Batch)}
		var err error
		go func() {
			defer close(b.out)
			err = b.read(ctx, from, tail)
			if len(b.buffers[0].records) > 0 {
				b.flush()
			}
		}()
		defer func() {
			cancel()
			for range b.out {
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

func (b *batcher) read(ctx context.Context, next, tail btrlog.LSN) error {
	scan := b.reader.Scan
	if b.Stored {
		scan = b.reader.ScanStored
	}
	for {
		if next <= tail {
			for r, err := range scan(ctx, next, tail) {
				if err != nil {
					return err
				}
				b.add(r)
			}
			next = tail + 1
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
		if err != nil && (ctx.Err() != nil || !passes(err)) {
			return err
		}
		tail = max(tail, known)
	}
}

func (b *batcher) add(r btrlog.Record) {
	f := &b.buffers[0]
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

func (b *batcher) flush() {
	full := b.buffers[0]
	free := b.buffers[1]
	batch := Batch{Records: full.records}
	if n := len(full.records); n > 0 {
		batch.First, batch.Last = full.records[0].LSN, full.records[n-1].LSN
	}
	b.out <- batch
	free.records = free.records[:0]
	free.data = free.data[:0]
	b.buffers[0] = free
	b.buffers[1] = full
	b.due = time.Now().Add(b.BatchAge)
}
