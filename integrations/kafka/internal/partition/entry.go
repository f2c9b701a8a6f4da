package partition

import (
	"context"
	"encoding/binary"
	"fmt"
	"iter"
	"sync"

	"github.com/btrlog/btrlog"
)

// An entry is a batch or a state, in one or more records; see docs/format/KAFKA.md.
const (
	kindBatch = 1
	kindState = 2

	headBytes = 13
	partBytes = 4 << 20
	maxParts  = 32
)

// head begins each record.
type head struct {
	kind         byte
	state        btrlog.LSN // where the last whole state begins, or 1
	index, count uint16
}

func parseHead(lsn btrlog.LSN, record []byte) (h head, _ error) {
	if le := binary.LittleEndian; len(record) >= headBytes {
		h = head{record[0], btrlog.LSN(le.Uint64(record[1:])), le.Uint16(record[9:]), le.Uint16(record[11:])}
	}
	if h.kind != kindBatch && h.kind != kindState || h.index >= h.count || h.count > maxParts || h.state == 0 ||
		h.state > lsn ||
		btrlog.LSN(h.index) >= lsn {
		return h, foreign(lsn)
	}
	return h, nil
}

func foreign(lsn btrlog.LSN) error {
	return fmt.Errorf("LSN %d is not from this version of the gateway", lsn)
}

func (p *Partition) headAt(ctx context.Context, lsn btrlog.LSN) (head, error) {
	record, err := p.writer.Read(ctx, lsn, nil)
	if err != nil {
		return head{}, err
	}
	return parseHead(lsn, record)
}

var scratch = sync.Pool{New: func() any { return new([]byte) }}

// write appends an entry. Only its last record has the new position, so an entry that is cut short
// moves no offset. Callers have the turn.
func (p *Partition) write(ctx context.Context, kind byte, body []byte, end int64) (first btrlog.LSN, _ error) {
	if len(body) > maxParts*partBytes {
		return 0, fmt.Errorf("log %s has too many chunks; spread its keys over more partitions", p.reader.Name())
	}
	buffer := scratch.Get().(*[]byte)
	defer scratch.Put(buffer)
	first, state, position := p.last+1, p.stateAt, p.state.End
	for i, count := 0, (len(body)+partBytes-1)/partBytes; i < count; i++ {
		if i == count-1 {
			if position = end; kind == kindState {
				state = first
			}
		}
		le := binary.LittleEndian
		b := le.AppendUint16(le.AppendUint16(le.AppendUint64(append((*buffer)[:0], kind), uint64(state)), uint16(i)),
			uint16(count))
		*buffer = append(b, body[i*partBytes:min(len(body), (i+1)*partBytes)]...)
		lsn, err := p.writer.AppendAt(ctx, btrlog.Position(position), *buffer)
		if err != nil {
			return 0, err
		}
		p.last = lsn
	}
	p.stateAt = state
	return first, nil
}

type entry struct {
	kind        byte
	first, last btrlog.LSN
	body        []byte // valid until the next entry
}

// entries joins records, which must begin with the first of an entry, and drops what was cut short.
func entries(records iter.Seq2[btrlog.Record, error]) iter.Seq2[entry, error] {
	return func(yield func(entry, error) bool) {
		var e entry
		for r, err := range records {
			var h head
			if err == nil {
				h, err = parseHead(r.LSN, r.Data)
			}
			if h.index == 0 {
				e = entry{kind: h.kind, first: r.LSN}
			}
			if err == nil && e.first+btrlog.LSN(h.index) != r.LSN {
				err = foreign(r.LSN)
			}
			if err != nil {
				yield(e, err)
				return
			}
			if e.last = r.LSN; h.count == 1 {
				e.body = r.Data[headBytes:]
			} else {
				e.body = append(e.body, r.Data[headBytes:]...)
			}
			if h.index == h.count-1 && !yield(e, nil) {
				return
			}
		}
	}
}
