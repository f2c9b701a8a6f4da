package lst

import (
	"encoding/binary"
	"fmt"
	"slices"
)

// AppendRun adds records with consecutive sequences, from first on. It has the same effect as one
// Append for each, but takes less time if the records are small. So it copies the records, each
// of them counts in Len, and a run without records adds nothing.
//
// Record i is the concatenation of element i of each list, so one list holds whole records, and two
// may hold headers and bodies. The batch fails with ErrInvalid if the lists differ in length.
func (b *Batch) AppendRun(stream StreamID, first uint64, lists ...[][]byte) {
	count, bytes, err := measureRun(stream, first, lists)
	if err != nil {
		b.fail(err)
		return
	}
	if count == 0 {
		return
	}

	frame := b.open(maxRecordHead + count*maxNextHead + bytes)
	code := uint8(opAppendNext)
	if !b.endsBefore(&stream, first) {
		code = opAppend
	}
	known := len(b.ops)
	b.ops = slices.Grow(b.ops, count)[:known+count]
	for i := range count {
		size := 0
		for _, list := range lists {
			size += len(list[i])
		}

		frame = append(frame, code)
		if code == opAppend {
			frame = binary.AppendUvarint(append(frame, stream[:]...), first)
		}
		frame = binary.AppendUvarint(frame, uint64(size))
		frame = frame[:len(frame)+recordCRCBytes] // bind fills it in

		// As in Batch.record, the fields that a commit sets need not be cleared.
		op := &b.ops[known+i]
		op.code, op.stream, op.seq = code, stream, first+uint64(i)
		op.off, op.n, op.vn = len(frame)-frameHeadBytes, size, 0
		for _, list := range lists {
			frame = append(frame, list[i]...)
		}
		code = opAppendNext
	}
	b.frame = frame

	b.adds += count
	if b.unsummed += bytes; b.unsummed >= sumAtOnce {
		b.sum()
	}
}

// maxNextHead is the maximum size of the header before a payload that continues a run.
const maxNextHead = 1 + binary.MaxVarintLen32 + recordCRCBytes

// measureRun checks the arguments of AppendRun, and returns the number of records and their size.
func measureRun(stream StreamID, first uint64, lists [][][]byte) (count, bytes int, _ error) {
	if len(lists) == 0 {
		return 0, 0, nil
	}
	count = len(lists[0])
	for _, list := range lists {
		if len(list) != count {
			return 0, 0, fmt.Errorf("%w: the lists of a run have %d and %d elements", ErrInvalid, count, len(list))
		}
	}
	if first > 1<<63-uint64(count) {
		return 0, 0, fmt.Errorf("%w: a run of %d records from sequence %d on ends above 2^63-1",
			ErrInvalid, count, first)
	}

	for i := range count {
		size := 0
		for _, list := range lists {
			size += len(list[i])
		}
		if size > maxRecordLimit {
			return 0, 0, fmt.Errorf("%w: record %d of stream %v has %d bytes",
				ErrTooLarge, first+uint64(i), stream, size)
		}
		bytes += size
	}
	return count, bytes, nil
}

// endsBefore reports whether the batch's last operation appends the record before seq.
func (b *Batch) endsBefore(stream *StreamID, seq uint64) bool {
	if len(b.ops) == 0 {
		return false
	}
	last := &b.ops[len(b.ops)-1]
	return last.code <= opAppendNext && last.seq+1 == seq && last.stream == *stream
}
