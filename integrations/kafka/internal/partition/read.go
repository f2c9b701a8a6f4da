package partition

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/batch"
	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
	"github.com/btrlog/btrlog/objstore"
)

// The writer still has the last batches in memory, unless it was idle or is very busy.
const (
	recentBatches = 256
	cachedMillis  = 20_000
)

// maxHints is how many lagging consumers can go on without a seek.
const maxHints = 64

// suspectMillis is how long reads are impatient after one has failed. A fetch's other partitions
// would otherwise wait for each timeout of the object store.
const suspectMillis = 60_000

func (p *Partition) isSuspect() bool { return time.Now().UnixMilli()-p.failed.Load() < suspectMillis }

// place says that a scan from an LSN on finds the batch with an offset first.
type place struct {
	offset  int64
	lsn     btrlog.LSN
	written int64 // when this process appended it, or 0
}

// isCached reports whether the writer probably still has the batch in memory.
func (at place) isCached() bool { return time.Now().UnixMilli()-at.written < cachedMillis }

// locate returns where a committed offset is: a chunk's name, or else a place, which may be
// unknown. It also returns the average size of the batches there.
func (p *Partition) locate(offset int64) (object string, at place, average int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if chunks := after(p.state.Chunks, offset); len(chunks) > 0 {
		return chunks[0].Object, at, 0
	}
	if spans := after(p.state.Spans, offset); len(spans) > 0 {
		average = spans[0].Bytes / max(1, spans[0].Batches)
	}
	if i := sort.Search(len(p.recent), func(i int) bool { return p.recent[i].offset > offset }); i > 0 {
		return "", p.recent[i-1], average
	}
	for _, hint := range p.hints {
		if hint.offset == offset && offset > p.state.inLog() { // at that offset, a trim may have passed the hint
			at = hint
		}
	}
	return "", at, average
}

// records reads up to the last committed record, in scans of a given length. A longer scan would
// fetch much that the caller does not want.
func (p *Partition) records(ctx context.Context, at place, length btrlog.LSN) iter.Seq2[btrlog.Record, error] {
	return func(yield func(btrlog.Record, error) bool) {
		lsn := at.lsn
		last := p.writer.Info().Committed // unlike Committed, it never lags behind End
		if at.isCached() {
			buffer := scratch.Get().(*[]byte)
			defer scratch.Put(buffer)
			for ; lsn <= last; lsn++ {
				data, err := p.readRecent(ctx, lsn, (*buffer)[:0])
				*buffer = data
				if !yield(btrlog.Record{LSN: lsn, Data: data}, err) {
					return
				}
			}
		}
		var through btrlog.LSN // the end of the present scan
		reader := p.reader.CrossingGaps(func(lost btrlog.LostRange) error {
			through = max(through, lost.To)
			return nil
		})
		for ; lsn <= last; lsn = through + 1 {
			through = min(last, lsn+length-1)
			for r, err := range reader.Scan(ctx, lsn, through) {
				if !yield(r, err) {
					return
				}
			}
		}
	}
}

// readRecent reads a committed record that the writer probably has in memory. It prefers the
// reader, which looks there too: after a miss, the writer would need the object store.
func (p *Partition) readRecent(ctx context.Context, lsn btrlog.LSN, dst []byte) ([]byte, error) {
	if lsn > p.writer.Committed() { // the commit is so new that the reader cannot know of it
		return p.writer.Read(ctx, lsn, dst)
	}
	return p.reader.Read(ctx, lsn, dst)
}

// errEnough ends a walk early.
var errEnough = errors.New("enough")

// walk visits the batches that have offsets from "from" up to "end", which must be committed. The
// caller expects to want about the given number of bytes.
func (p *Partition) walk(ctx context.Context, from, end, bytes int64, visit func(batch.Batch) error) (err error) {
	step := func(b batch.Batch) error {
		switch {
		case b.End() <= from:
			return nil
		case b.Base() >= end:
			return errEnough
		}
		if err := visit(b); err != nil {
			return err
		}
		from = b.End()
		if from >= end {
			return errEnough
		}
		return nil
	}
	for from < end && err == nil {
		before := from
		object, at, average := p.locate(from)
		if object != "" {
			err = walkChunk(ctx, p.chunks, object, step)
		} else {
			at.offset = from
			err = p.walkLog(ctx, at, btrlog.LSN(2+bytes/max(1, average)), step)
		}
		if now, _, _ := p.locate(from); now != object &&
			(errors.Is(err, objstore.ErrNotFound) || errors.Is(err, btrlog.ErrTrimmed)) {
			err = nil // a compaction came between
		} else if err == nil && from == before {
			err = fmt.Errorf("log %s lacks offset %d", p.reader.Name(), from)
		}
	}
	if err == errEnough {
		return nil
	}
	return err
}

// walkForConsumer is like walk, but passes over batches without records. Several clients stall on a
// reply that has nothing else. Only the last one is visited, so that the consumer reaches the end.
func (p *Partition) walkForConsumer(ctx context.Context, from, end, bytes int64, visit func(batch.Batch) error) error {
	return p.walk(ctx, from, end, bytes, func(b batch.Batch) error {
		if b.Empty() && b.End() < end {
			return nil
		}
		return visit(b)
	})
}

// walkLog visits the batches in the log from a place on, and leaves a hint where it stops.
func (p *Partition) walkLog(
	ctx context.Context, at place, length btrlog.LSN, visit func(batch.Batch) error,
) (err error) {
	if at.lsn == 0 {
		if at.lsn, err = p.seek(ctx, at.offset); err != nil {
			return err
		}
	}
	defer func(from int64) { p.moveHint(from, at) }(at.offset)
	for e, err := range entries(at.lsn, p.records(ctx, at, length)) {
		if err == nil && e.kind == kindBatch {
			b, _ := batch.Split(e.body)
			if b == nil {
				return table.Foreign(e.first)
			}
			if b.Base() > at.offset {
				if err := p.explainMissing(ctx, e.first); err != nil {
					return err
				}
			}
			if err = visit(b); err == nil {
				at.offset = b.End()
				at.lsn = e.last + 1
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// moveHint replaces the hint that a walk began at. A place among the recent batches needs none.
func (p *Partition) moveHint(from int64, to place) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.IndexFunc(p.hints, func(h place) bool { return h.offset == from }); i >= 0 {
		p.hints = slices.Delete(p.hints, i, i+1)
	}
	if len(p.recent) == 0 || to.offset < p.recent[0].offset {
		p.hints = append(p.hints[max(0, len(p.hints)+1-maxHints):], place{offset: to.offset, lsn: to.lsn})
	}
}

// Read returns whole batches, from the one that has an offset. It stops before the first for which
// take returns false. Only deleted and future offsets are out of range; an outage or a loss never
// is.
func (p *Partition) Read(ctx context.Context, offset, about int64, take func(bytes int) bool) ([]byte, error) {
	return p.read(ctx, offset, p.End(), about, take)
}

// read returns no batch from the offset end on.
func (p *Partition) read(ctx context.Context, offset, end, about int64, take func(int) bool) (out []byte, err error) {
	suspect := p.isSuspect()
	if suspect {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Second)
		defer cancel()
	}

	if offset < p.Start() || offset > p.End() {
		return nil, kerr.OffsetOutOfRange
	}
	if offset >= end {
		return nil, nil
	}

	if a := p.aheadAt(offset, about); a != nil {
		if batches, ok := a.serve(ctx, end, about, take); ok {
			return batches, nil
		}
	}
	err = p.walkForConsumer(ctx, offset, end, about, func(b batch.Batch) error {
		if !take(len(b)) {
			return errEnough
		}
		out = append(out, b...)
		return nil
	})

	if err != nil && !suspect && ctx.Err() != context.Canceled {
		p.failed.Store(time.Now().UnixMilli())
	}
	if len(out) > 0 {
		return out, nil // the next fetch meets the error
	}
	if offset < p.Start() { // it was deleted during the walk
		return nil, kerr.OffsetOutOfRange
	}
	return nil, err
}

// Found is a record's offset, timestamp and leader epoch. All are −1 if there is no such record.
type Found struct {
	Offset, Time int64
	Epoch        int32
}

// AtTime returns the first record whose timestamp is at least the given one.
func (p *Partition) AtTime(ctx context.Context, least int64) (Found, error) {
	return p.search(ctx, least, errEnough)
}

// Latest returns the first record with the highest timestamp.
func (p *Partition) Latest(ctx context.Context) (Found, error) {
	highest := int64(0)
	for _, s := range p.view().all() {
		highest = max(highest, s.MaxTime)
	}
	if found, err := p.AtTime(ctx, highest); err != nil || found.Offset >= 0 {
		return found, err
	}
	return p.search(ctx, 0, nil) // that record is deleted, or in flight
}

// search looks for ever higher timestamps, or stops at the first if onHit is errEnough.
func (p *Partition) search(ctx context.Context, least int64, onHit error) (found Found, err error) {
	end := p.End()
	found = Found{Offset: -1, Time: -1, Epoch: -1}
	view := p.view()
	from := view.Start
	for _, s := range view.all() {
		if s.MaxTime >= least {
			err = p.walk(ctx, from, min(s.End, end), s.Bytes, func(b batch.Batch) error {
				if b.MaxTime() < least {
					return nil
				}
				return b.Each(func(r batch.Record) error {
					if r.Time < least || r.Offset < from {
						return nil
					}
					found = Found{Offset: r.Offset, Time: r.Time, Epoch: b.LeaderEpoch()}
					least = min(r.Time, math.MaxInt64-1) + 1
					return onHit
				})
			})
		}
		from = s.End
		if err != nil || onHit != nil && found.Offset >= 0 {
			break
		}
	}
	return found, err
}

// view returns a copy of the state, without the producers.
func (p *Partition) view() *state {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.state
	s.Spans = slices.Clone(s.Spans)
	s.Transactions.Open = slices.Clone(s.Transactions.Open)
	s.Producers = nil
	return &s
}

func (s *state) all() []span { return slices.Concat(s.Chunks, s.Spans) }
