package lst

import (
	"context"
	"fmt"
	"unsafe"
)

// check returns an error if the batch cannot be committed. It runs before anything is written.
// Operations take effect in their order: each record is checked against the store and the
// operations before it. Caller holds mu.
func (s *Store) check(b *Batch) error {
	switch {
	case s.closed:
		return ErrClosed
	case b.err != nil:
		return b.err
	case len(b.ops) == 0:
		return fmt.Errorf("%w: empty batch", ErrInvalid)
	case b.detachedState != nil && b.detachedState.Load() == commitAbandoned:
		return context.Canceled // the caller gave up, and may already have made later commits
	}
	// Work in several passes, so that each pass can prefetch the memory that the next one reads.
	if len(b.ops) > 1 {
		for i := range b.ops {
			if op := &b.ops[i]; op.isRecord() && op.code != opAppendNext {
				s.index.byID.prefetch(&op.stream)
			}
		}
	}
	for i := range b.ops {
		op := &b.ops[i]
		switch {
		case !op.isRecord():
			continue
		case op.n > s.options.MaxRecordBytes:
			return fmt.Errorf("%w: record %d of stream %v has %d bytes, the limit is %d",
				ErrTooLarge, op.seq, op.stream, op.n, s.options.MaxRecordBytes)
		case op.code == opAppendNext:
			op.st = b.ops[i-1].st
		default:
			// Keep the stream for apply, which can use it unless the stream is deleted first.
			if op.st = s.index.byID.get(&op.stream); op.st != nil && len(b.ops) > 1 {
				prefetch(unsafe.Pointer(op.st))
			}
		}
	}
	s.checkNumber++
	fresh, cut := 0, false // runs of records in new streams; whether a trim or deletion was seen
	for i := 0; i < len(b.ops); i++ {
		op := &b.ops[i]
		if !op.isRecord() {
			cut = cut || op.code == opTrim || op.code == opTruncate || op.code == opDropStream
			continue
		}
		st := op.st
		if st == nil {
			fresh++
		}
		if cut || fresh > 1 || st != nil && st.checked == s.checkNumber {
			// An earlier operation may concern the same stream.
			return s.checkInOrder(b.ops)
		}
		run := i
		for i+1 < len(b.ops) && b.ops[i+1].code == opAppendNext {
			i++
		}
		if st == nil {
			continue
		}
		st.checked = s.checkNumber
		if op.seq >= st.eof.Load() {
			if st.run != nil && op.code == opAppend {
				prefetch(unsafe.Pointer(&st.run[op.seq&(leafSlots-1)]))
			}
			continue // the rest of the run is beyond the end, too
		}
		for k := run; k <= i; k++ {
			if err := checkRecord(st, &b.ops[k]); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkRecord checks a record against the stored state of its stream.
func checkRecord(st *stream, op *batchOp) error {
	eof := st.eof.Load()
	if op.seq >= eof {
		return nil
	}
	if err := checkTrim(st, op); err != nil {
		return err
	}
	if op.code != opReplace && st.has(op.seq) {
		return &Exists{Stream: op.stream, Seq: op.seq, EOF: eof}
	}
	return nil
}

func checkTrim(st *stream, op *batchOp) error {
	if trim := st.trim.Load(); op.seq < trim {
		return fmt.Errorf("%w: append of %d to stream %v, trimmed below %d", ErrTrimmed, op.seq, op.stream, trim)
	}
	return nil
}

// fewOps is the longest batch whose operations are compared pairwise. Longer batches use
// maps.
const fewOps = 32

// checkInOrder checks the records of a batch that may touch a stream more than once. Such a
// batch might append a record twice, append below its own trim point, or recreate a stream
// that it deletes.
func (s *Store) checkInOrder(ops []batchOp) error {
	if len(ops) > fewOps {
		return s.checkScratch.check(ops, false)
	}
	for i := range ops {
		op := &ops[i]
		if !op.isRecord() {
			continue
		}
		gone, cut := false, false
		for k := i - 1; k >= 0 && !gone; k-- {
			o := &ops[k]
			switch {
			case o.code == opPut || o.code == opDelete || o.stream != op.stream:
			case o.code == opDropStream:
				gone = true
			case o.code == opTrim && op.seq < o.seq:
				return trimmedByBatch(op, o.seq)
			case o.code == opTruncate:
				cut = cut || o.seq <= op.seq
			case o.isRecord() && o.seq == op.seq && op.code != opReplace && !cut:
				return twiceInBatch(op)
			}
		}
		if err := checkRest(op, gone, cut); err != nil {
			return err
		}
	}
	return nil
}

// checkRest is like checkRecord, but ignores stored records that the batch itself has removed. The
// flag gone means that the batch deleted the stream, and the flag cut means that a truncation in
// the batch removed op.seq.
func checkRest(op *batchOp, gone, cut bool) error {
	switch {
	case op.st == nil || gone:
		return nil
	case cut:
		return checkTrim(op.st, op)
	}
	return checkRecord(op.st, op)
}

func trimmedByBatch(op *batchOp, trim uint64) error {
	return fmt.Errorf("%w: append of %d to stream %v, which the same batch trims below %d",
		ErrTrimmed, op.seq, op.stream, trim)
}

func twiceInBatch(op *batchOp) error {
	e := &Exists{Stream: op.stream, Seq: op.seq}
	if op.st != nil {
		e.EOF = op.st.eof.Load()
	}
	return e
}

// batchStreams tracks the effects of a long batch on its streams. Its memory is reused.
type batchStreams struct {
	at   map[StreamID]int32
	list []batchStream
	// seen finds the word in added that has a bit for each of 64 sequences.
	seen  map[batchSeq]int32
	added []uint64
}

type batchStream struct {
	trim  uint64
	next  uint64 // after the highest sequence that the batch adds
	cut   uint64 // the lowest sequence that the batch truncates the stream to, plus one; 0 for none
	lives int32  // deletions of the stream in the batch; if not 0, stored records are ignored
}

type batchSeq struct {
	stream, life int32
	seq          uint64
}

// check is checkInOrder for long batches. Unless exact is set, it remembers only the end of each
// stream. That is enough as long as the records of each stream are in ascending order.
func (o *batchStreams) check(ops []batchOp, exact bool) error {
	if o.at == nil {
		o.at, o.seen = map[StreamID]int32{}, map[batchSeq]int32{}
	}
	clear(o.at)
	clear(o.seen)
	o.list = o.list[:0]
	o.added = o.added[:0]
	// The records of a run share these.
	var streamIndex, word int32
	for i := range ops {
		op := &ops[i]
		if op.code == opPut || op.code == opDelete {
			continue
		}
		if op.code != opAppendNext {
			streamIndex = o.indexOf(op.stream)
		}
		own := &o.list[streamIndex]
		switch {
		case op.code == opDropStream:
			*own = batchStream{lives: own.lives + 1}
			continue
		case op.code == opTrim:
			own.trim = max(own.trim, op.seq)
			continue
		case op.code == opTruncate:
			own.next = min(own.next, op.seq)
			own.cut = min(own.cut-1, op.seq) + 1 // 0-1 wraps to the maximum
			o.forgetFrom(streamIndex, op.seq)
			continue
		case op.seq < own.trim:
			return trimmedByBatch(op, own.trim)
		case op.seq < own.next && !exact:
			return o.check(ops, true)
		}
		own.next = max(own.next, op.seq+1)
		if exact {
			if op.code != opAppendNext || op.seq%64 == 0 {
				word = o.wordOf(batchSeq{streamIndex, own.lives, op.seq &^ 63})
			}
			bit := uint64(1) << (op.seq % 64)
			if o.added[word]&bit != 0 && op.code != opReplace {
				return twiceInBatch(op)
			}
			o.added[word] |= bit
		}
		if err := checkRest(op, own.lives > 0, own.cut != 0 && op.seq >= own.cut-1); err != nil {
			return err
		}
	}
	return nil
}

func (o *batchStreams) indexOf(id StreamID) int32 {
	index, ok := o.at[id]
	if !ok {
		index = int32(len(o.list))
		o.at[id] = index
		o.list = append(o.list, batchStream{})
	}
	return index
}

func (o *batchStreams) wordOf(first batchSeq) int32 {
	word, ok := o.seen[first]
	if !ok {
		word = int32(len(o.added))
		o.seen[first] = word
		o.added = append(o.added, 0)
	}
	return word
}

// forgetFrom follows a truncation.
func (o *batchStreams) forgetFrom(stream int32, from uint64) {
	for first, word := range o.seen {
		if first.stream == stream {
			kept := from - min(from, first.seq)
			o.added[word] &= 1<<kept - 1 // a shift by 64 or more gives 0, and so keeps all
		}
	}
}
