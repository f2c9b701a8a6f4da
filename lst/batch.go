package lst

import (
	"encoding/binary"
	"fmt"
	"slices"
	"sync/atomic"
)

// Operation codes inside a batch frame.
const (
	opAppend     = 1 // stream[16] seq len crc[4] payload
	opAppendNext = 2 // len crc[4] payload: same stream, next sequence
	opPut        = 3 // klen vlen key value
	opDelete     = 4 // klen key
	opTrim       = 5 // stream[16] before
	opDropStream = 6 // stream[16]
	opReplace    = 7 // as opAppend, replaces a record that is present
	opTruncate   = 8 // stream[16] from
)

type batchOp struct {
	code   uint8
	stream StreamID
	seq    uint64  // or trim point, or the new end
	off    int     // of payload or key in the body
	n      int     // payload or key length in bytes
	vn     int     // value length in bytes
	crc    uint32  // payload checksum, not yet bound to a position
	st     *stream // set by check for records; stale until then
}

// maxRecordHead is the maximum size of the header before a payload.
const maxRecordHead = 1 + len(StreamID{}) + 2*binary.MaxVarintLen64 + recordCRCBytes

func (o *batchOp) isRecord() bool { return o.code <= opAppendNext || o.code == opReplace }

// Batch is a list of operations that take effect atomically. After a crash, either all of them are
// present or none is. Operations apply in order, so each one sees the effects of the earlier ones.
//
// The zero value is ready for use, and Reset allows reuse. A Batch is not safe for concurrent use.
// After passing it to Commit or Prepare, do not touch it until Commit or Complete has returned.
type Batch struct {
	frame []byte // frame head and body; bind fills in the head and the checksums
	ops   []batchOp
	adds  int
	err   error
	done  chan commitResult
	force bool
	loc   Location

	summed   int // number of operations whose checksums are computed
	unsummed int // payload bytes of the remaining operations

	table *tableMem // of the store that took the batch last; only for prefetching

	reserve       bool           // see UseReserve
	detachedState *atomic.Uint32 // see detachedCommit; nil if the caller waits for the result
}

type commitResult struct {
	err  error
	lead bool
}

// Reset empties the batch and keeps its memory.
func (b *Batch) Reset() {
	b.frame, b.ops, b.adds, b.err, b.reserve = b.frame[:0], b.ops[:0], 0, nil, false
	b.summed, b.unsummed = 0, 0
}

// UseReserve allows the batch's records to use the store's reserve (Options.ReserveBytes) when no
// other space is left. Reset clears this setting.
func (b *Batch) UseReserve() { b.reserve = true }

// Len returns the number of operations in the batch.
func (b *Batch) Len() int { return len(b.ops) }

// Bytes returns the size of the batch on disk.
func (b *Batch) Bytes() int { return max(len(b.frame), frameHeadBytes) }

// Payload returns the payload of operation i, counted from 0, or nil if that is not a record. The
// caller must not change the bytes, which are valid until the batch changes.
func (b *Batch) Payload(i int) []byte {
	if i < 0 || i >= len(b.ops) || !b.ops[i].isRecord() {
		return nil
	}
	return b.body()[b.ops[i].off:][:b.ops[i].n:b.ops[i].n]
}

// body returns the frame body.
func (b *Batch) body() []byte { return b.frame[frameHeadBytes:] }

// detach replaces the batches of p with copies. It is called when a write is complete but must wait
// for an earlier write. The copies are needed because the caller may reuse its batches before they
// are applied.
func (p *pending) detach() {
	for i := range p.batches {
		b := p.batches[i].b
		p.batches[i].b = &Batch{frame: slices.Clone(b.frame), ops: slices.Clone(b.ops)}
	}
	if p.borrowed {
		p.buf = slices.Clone(p.buf)
	}
}

// open returns the frame with capacity for n more bytes.
func (b *Batch) open(n int) []byte {
	f := b.frame
	if len(f) == 0 {
		n += frameHeadBytes
	}
	if cap(f)-len(f) < n {
		f = append(newFrame(max(2*cap(f), len(f)+n, 256)), f...)
	}
	if len(f) == 0 {
		f = f[:frameHeadBytes]
	}
	return f
}

// Append adds a record with sequence seq to the given stream. The payload is the concatenation of
// the given parts, which Append copies. Sequences may start anywhere, come in any order and leave
// holes. The largest sequence is 2^63-1.
//
// The whole batch fails with ErrExists if the record is already in the store or was added earlier
// in the batch. It fails with ErrTrimmed if seq is below the trim point.
func (b *Batch) Append(stream StreamID, seq uint64, parts ...[]byte) {
	b.record(opAppend, stream, seq, parts)
}

// Replace is like Append, but replaces the record if it is already present. One use is to repair a
// record that is damaged on disk.
func (b *Batch) Replace(stream StreamID, seq uint64, parts ...[]byte) {
	b.record(opReplace, stream, seq, parts)
}

func (b *Batch) record(code uint8, stream StreamID, seq uint64, parts [][]byte) {
	if b.table != nil {
		b.table.prefetch(&stream) // overlaps with the copy and the checksum
	}
	n := 0
	for _, p := range parts {
		n += len(p)
	}
	if seq > 1<<63-1 {
		b.fail(fmt.Errorf("%w: sequence %d is above 2^63-1", ErrInvalid, seq))
		return
	}
	if n > maxRecordLimit {
		b.fail(fmt.Errorf("%w: record %d of stream %v has %d bytes", ErrTooLarge, seq, stream, n))
		return
	}
	f := b.open(maxRecordHead + n)
	head := f[len(f) : len(f)+maxRecordHead]
	k, h := len(b.ops), 0
	if code == opAppend && b.endsBefore(&stream, seq) {
		code = opAppendNext
		head[0], h = code, 1
	} else {
		head[0] = code
		*(*StreamID)(head[1:]) = stream
		h = 1 + len(stream)
		h += binary.PutUvarint(head[h:], seq)
	}
	h += binary.PutUvarint(head[h:], uint64(n))
	off := len(f) + h + recordCRCBytes // the checksum is filled in by bind
	f = f[:off]
	for _, p := range parts {
		f = append(f, p...)
	}
	b.frame = f
	// Reuse the operation in place. Fields that a commit will set do not have to be cleared.
	if k == cap(b.ops) {
		b.ops = append(b.ops, batchOp{})
	}
	b.ops = b.ops[:k+1]
	op := &b.ops[k]
	op.code, op.stream, op.seq, op.off, op.n, op.vn = code, stream, seq, off-frameHeadBytes, n, 0
	b.adds++
	if b.unsummed += n; b.unsummed >= sumAtOnce {
		b.sum()
	}
}

// sumAtOnce is how many payload bytes accumulate before their checksums are computed. This much
// still fits into the CPU cache.
const sumAtOnce = 64 << 10

// sum computes the checksums of the payloads added since the last call. It processes records of
// equal length three at a time, because the CPU computes three checksums almost as fast as one.
func (b *Batch) sum() {
	body, ops := b.frame[min(frameHeadBytes, len(b.frame)):], b.ops[b.summed:]
	b.summed, b.unsummed = len(b.ops), 0
	for len(ops) > 0 {
		if len(ops) >= 3 && ops[0].isRecord() && ops[1].isRecord() && ops[2].isRecord() && ops[0].n == ops[1].n &&
			ops[0].n == ops[2].n {
			n := ops[0].n
			ops[0].crc, ops[1].crc, ops[2].crc = checksum3(body[ops[0].off:][:n], body[ops[1].off:][:n],
				body[ops[2].off:][:n])
			ops = ops[3:]
			continue
		}
		if op := &ops[0]; op.isRecord() {
			op.crc = checksum(body[op.off:][:op.n])
		}
		ops = ops[1:]
	}
}

// Put sets key to value and copies both. A key has 1 to 1024 bytes, and a value at most 32 KiB. The
// limits are low because all pairs are kept in memory and in every base snapshot.
func (b *Batch) Put(key, value []byte) {
	if len(key) == 0 || len(key) > maxKeyBytes || len(value) > maxValueBytes {
		b.fail(fmt.Errorf("%w: key of %d bytes with a value of %d bytes; keys have 1 to %d bytes, values at most %d; "+
			"store larger values in a stream",
			ErrTooLarge, len(key), len(value), maxKeyBytes, maxValueBytes))
		return
	}
	f := append(b.open(0), opPut)
	f = binary.AppendUvarint(f, uint64(len(key)))
	f = binary.AppendUvarint(f, uint64(len(value)))
	off := len(f)
	b.frame = append(append(f, key...), value...)
	b.ops = append(b.ops, batchOp{code: opPut, off: off - frameHeadBytes, n: len(key), vn: len(value)})
}

// Delete removes key. Deleting an absent key has no effect.
func (b *Batch) Delete(key []byte) {
	if len(key) == 0 || len(key) > maxKeyBytes {
		b.fail(fmt.Errorf("%w: key of %d bytes", ErrTooLarge, len(key)))
		return
	}
	f := append(b.open(0), opDelete)
	f = binary.AppendUvarint(f, uint64(len(key)))
	off := len(f)
	b.frame = append(f, key...)
	b.ops = append(b.ops, batchOp{code: opDelete, off: off - frameHeadBytes, n: len(key)})
}

// Trim removes a stream's records below the given trim point. The trim point never decreases. A
// stream that becomes empty keeps its EOF. If the trim point is above EOF, EOF moves up to it.
func (b *Batch) Trim(stream StreamID, before uint64) {
	if before > 1<<63 {
		b.fail(fmt.Errorf("%w: trim point %d is above 2^63", ErrInvalid, before))
		return
	}
	f := append(append(b.open(0), opTrim), stream[:]...)
	b.frame = binary.AppendUvarint(f, before)
	b.ops = append(b.ops, batchOp{code: opTrim, stream: stream, seq: before})
}

// Truncate removes a stream's records at or above the given sequence. That sequence becomes the
// stream's EOF, so later appends may reuse the removed sequences. Truncation is atomic and rewrites
// no data. It never raises EOF, and never lowers EOF below the trim point.
func (b *Batch) Truncate(stream StreamID, from uint64) {
	if from > 1<<63 {
		b.fail(fmt.Errorf("%w: truncation at %d is above 2^63", ErrInvalid, from))
		return
	}
	f := append(append(b.open(0), opTruncate), stream[:]...)
	b.frame = binary.AppendUvarint(f, from)
	b.ops = append(b.ops, batchOp{code: opTruncate, stream: stream, seq: from})
}

// DeleteStream removes a stream entirely, with its records, trim point and EOF. A later append with
// that id in the same batch starts a new stream.
func (b *Batch) DeleteStream(stream StreamID) {
	b.frame = append(append(b.open(0), opDropStream), stream[:]...)
	b.ops = append(b.ops, batchOp{code: opDropStream, stream: stream})
}

func (b *Batch) fail(err error) {
	if b.err == nil {
		b.err = err
	}
}

// decodeOps parses the body of a batch frame and calls fn for each operation. It never reads beyond
// body, even if body is damaged.
func decodeOps(body []byte, fn func(op *batchOp) error) error {
	r := reader{b: body}
	var op batchOp
	for r.off < len(body) {
		last := op
		op = batchOp{code: r.byte()}
		switch op.code {
		case opAppend, opReplace:
			r.copy(op.stream[:])
			op.seq = r.uvarint()
			op.n = r.length(maxRecordLimit)
			r.skip(recordCRCBytes)
			op.off = r.off
			r.skip(op.n)
		case opAppendNext:
			if last.code != opAppend && last.code != opAppendNext {
				return fmt.Errorf("operation %d has no record before it", op.code)
			}
			op.stream, op.seq = last.stream, last.seq+1
			op.n = r.length(maxRecordLimit)
			r.skip(recordCRCBytes)
			op.off = r.off
			r.skip(op.n)
		case opPut:
			op.n, op.vn = r.length(maxKeyBytes), r.length(maxValueBytes)
			op.off = r.off
			r.skip(op.n + op.vn)
		case opDelete:
			op.n = r.length(maxKeyBytes)
			op.off = r.off
			r.skip(op.n)
		case opTrim, opTruncate:
			r.copy(op.stream[:])
			op.seq = r.uvarint()
		case opDropStream:
			r.copy(op.stream[:])
		default:
			return fmt.Errorf("unknown operation %d in a batch", op.code)
		}
		if r.bad {
			return fmt.Errorf("batch ends inside operation %d", op.code)
		}
		if err := fn(&op); err != nil {
			return err
		}
	}
	return nil
}

// reader parses a byte slice with bounds checks. After the first error, bad stays set and all
// results are zero.
type reader struct {
	b   []byte
	off int
	bad bool
}

func (r *reader) left() int { return len(r.b) - r.off }

func (r *reader) byte() byte {
	if r.bad || r.left() < 1 {
		r.bad = true
		return 0
	}
	r.off++
	return r.b[r.off-1]
}

func (r *reader) uvarint() uint64 {
	if r.bad {
		return 0
	}
	v, n := binary.Uvarint(r.b[r.off:])
	if n <= 0 {
		r.bad = true
		return 0
	}
	r.off += n
	return v
}

func (r *reader) varint() int64 {
	u := r.uvarint()
	return int64(u>>1) ^ -int64(u&1)
}

// length reads a count that must not exceed limit or the remaining input. A damaged length
// therefore cannot cause a large allocation.
func (r *reader) length(limit int) int {
	v := r.uvarint()
	if v > uint64(limit) || v > uint64(r.left()) {
		r.bad = true
		return 0
	}
	return int(v)
}

func (r *reader) skip(n int) {
	if r.bad || n > r.left() {
		r.bad = true
		return
	}
	r.off += n
}

func (r *reader) copy(dst []byte) {
	if r.bad || len(dst) > r.left() {
		r.bad = true
		return
	}
	r.off += copy(dst, r.b[r.off:])
}

func (r *reader) bytes(n int) []byte {
	if r.bad || n > r.left() {
		r.bad = true
		return nil
	}
	r.off += n
	return r.b[r.off-n : r.off : r.off]
}

func appendVarint(b []byte, v int64) []byte {
	return binary.AppendUvarint(b, uint64(v)<<1^uint64(v>>63))
}
