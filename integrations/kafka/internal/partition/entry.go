package partition

import (
	"context"
	"encoding/binary"
	"fmt"
	"iter"
	"sync"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
)

// An entry is a batch or a state, in one or more records; see integrations/kafka/FORMAT.md.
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
	index, count uint16     // this record's place among those of its entry
}

func (h head) appendTo(b []byte) []byte {
	b = append(b, h.kind)
	b = binary.LittleEndian.AppendUint64(b, uint64(h.state))
	b = binary.LittleEndian.AppendUint16(b, h.index)
	return binary.LittleEndian.AppendUint16(b, h.count)
}

// parseHead refuses a head that the record with this LSN cannot have.
func parseHead(lsn btrlog.LSN, record []byte) (head, error) {
	if len(record) < headBytes {
		return head{}, table.Foreign(lsn)
	}
	h := head{
		kind:  record[0],
		state: btrlog.LSN(binary.LittleEndian.Uint64(record[1:])),
		index: binary.LittleEndian.Uint16(record[9:]),
		count: binary.LittleEndian.Uint16(record[11:]),
	}
	switch {
	case h.kind != kindBatch && h.kind != kindState,
		h.index >= h.count || h.count > maxParts,
		h.state == 0 || h.state > lsn,
		btrlog.LSN(h.index) >= lsn: // the entry would begin before the log
		return h, table.Foreign(lsn)
	}
	return h, nil
}

// readHead reads that of a committed record.
func readHead(ctx context.Context, r *btrlog.Reader, lsn btrlog.LSN) (head, error) {
	record, err := r.Read(ctx, lsn, nil)
	if err != nil {
		return head{}, err
	}
	return parseHead(lsn, record)
}

var scratch = sync.Pool{New: func() any { return new([]byte) }}

// write appends an entry. Only its last record has the new position, so an entry that is cut short
// moves no offset. Callers have the turn.
func (p *Partition) write(ctx context.Context, kind byte, body, tail []byte, end int64) (first btrlog.LSN, _ error) {
	if len(body) > maxParts*partBytes {
		return 0, fmt.Errorf("log %s has too many chunks; spread its keys over more partitions", p.reader.Name())
	}

	buffer := scratch.Get().(*[]byte)
	defer scratch.Put(buffer)
	first = p.last + 1
	parts := (len(body) + partBytes - 1) / partBytes
	h := head{kind: kind, state: p.stateAt, count: uint16(parts)}
	position := p.state.End

	for i := range parts {
		h.index = uint16(i)
		if i == parts-1 {
			position = end
			if kind == kindState {
				h.state = first // only now is it whole
			}
		}
		part := body[i*partBytes : min(len(body), (i+1)*partBytes)]
		*buffer = append(h.appendTo((*buffer)[:0]), part...)
		if i == parts-1 {
			*buffer = append(*buffer, tail...)
		}
		lsn, err := p.writer.AppendAt(ctx, btrlog.Position(position), *buffer)
		if err != nil {
			return 0, err
		}
		p.last = lsn
	}

	// Later records name a new state only if all its parts were appended.
	p.stateAt = h.state
	return first, nil
}

// entry is a whole batch or state, and the records that have it.
type entry struct {
	kind        byte
	first, last btrlog.LSN
	body        []byte // valid until the next entry
	afterLoss   bool   // records between the entry before and this one were given up
}

// entries joins the records from an LSN on, where an entry must begin. It drops what was cut short,
// by a crash or by a gap in the LSNs.
func entries(from btrlog.LSN, records iter.Seq2[btrlog.Record, error]) iter.Seq2[entry, error] {
	return func(yield func(entry, error) bool) {
		var e entry
		next := from
		cut := false  // the next parts have lost their beginning
		lost := false // since the last entry that was whole
		for r, err := range records {
			var h head
			if err == nil {
				h, err = parseHead(r.LSN, r.Data)
			}
			if r.LSN > next {
				cut = true
				lost = true
			}
			next = r.LSN + 1
			if h.index == 0 {
				e = entry{kind: h.kind, first: r.LSN, afterLoss: lost}
				cut = false
			}
			if err == nil && cut {
				continue
			}
			if err == nil && e.first+btrlog.LSN(h.index) != r.LSN {
				err = table.Foreign(r.LSN)
			}
			if err != nil {
				yield(e, err)
				return
			}
			e.last = r.LSN
			if h.count == 1 {
				e.body = r.Data[headBytes:]
			} else {
				e.body = append(e.body, r.Data[headBytes:]...)
			}
			if h.index < h.count-1 {
				continue
			}
			if !yield(e, nil) {
				return
			}
			lost = false
		}
	}
}
