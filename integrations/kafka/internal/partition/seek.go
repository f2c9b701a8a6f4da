package partition

import (
	"context"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/batch"
)

// seek returns the first LSN of the batch that has an offset.
func (p *Partition) seek(ctx context.Context, offset int64) (lsn btrlog.LSN, err error) {
	lsn, found := p.seekOnNodes(ctx, offset)
	if !found {
		if lsn, err = p.reader.Seek(ctx, btrlog.Position(offset+1)); err != nil {
			return 0, err
		}
	}
	h, err := readHead(ctx, p.reader, lsn)
	return lsn - btrlog.LSN(h.index), err
}

// seekOnNodes looks for the last record of that batch among those that are not archived yet. Unlike
// [btrlog.Reader.Seek], it works while the object store is down. It leaves all errors to that call.
func (p *Partition) seekOnNodes(ctx context.Context, offset int64) (lsn btrlog.LSN, found bool) {
	archived, err := p.reader.Archived(ctx)
	low := archived + 1
	high := p.writer.Committed()
	if err != nil || low > high {
		return 0, false
	}
	position, base, err := p.probe(ctx, low)
	if err != nil || position > offset {
		return low, err == nil && base >= 0 && base <= offset
	}
	// The record at low ends at or before the offset. That at next does not, or is not committed.
	next := high + 1
	for next-low > 1 {
		middle := low + (next-low)/2
		if position, _, err = p.probe(ctx, middle); err != nil {
			return 0, false
		}
		if position > offset {
			next = middle
		} else {
			low = middle
		}
	}
	return next, next <= high
}

// probe returns a record's position, and the first offset of its batch if it has a whole one, or
// −1.
func (p *Partition) probe(ctx context.Context, lsn btrlog.LSN) (position, base int64, _ error) {
	for r, err := range p.reader.Scan(ctx, lsn, lsn) {
		if err != nil {
			return 0, 0, err
		}
		position = int64(r.Position)
		base = -1
		if h, err := parseHead(lsn, r.Data); err == nil && h.kind == kindBatch && h.count == 1 {
			if b, _ := batch.Split(r.Data[headBytes:]); b != nil {
				base = b.Base()
			}
		}
	}
	return position, base, nil
}
