package protocol

import "math/bits"

const (
	// maxSlotBuffer is the size of the largest record that uses its slot's own buffer. A ring has
	// thousands of slots, and each keeps that buffer.
	maxSlotBuffer = 1 << 10
	// maxSpareBuffer is the size of the largest buffer that is reused.
	maxSpareBuffer = 8 << 20
	// spareClasses is the number of buffer sizes above maxSlotBuffer: four for each doubling.
	spareClasses = 4 * 13
	// leastRetained is what a writer may retain whatever its ration is, in bytes.
	leastRetained = 64 << 10
)

// SpareBuffers holds used buffers by size, so that a stream of records does not allocate. The zero
// value is empty.
type SpareBuffers struct {
	free  [][][]byte // by class; nil until a buffer is kept
	bytes int
}

// spareClass returns the class and the capacity of the buffer for a record above maxSlotBuffer.
func spareClass(size int) (class, capacity int) {
	shift := bits.Len(uint(size-1)) - 3
	quarters := (size-1)>>shift + 1 // 5 to 8
	return 4*(shift-8) + quarters - 5, quarters << shift
}

// Keep stores buf, unless the total capacity would exceed limit. It then drops a buffer of another
// size too, so that the stock follows a lower limit and a new mix of sizes.
func (s *SpareBuffers) Keep(buf []byte, limit int) {
	class, capacity := spareClass(max(cap(buf), maxSlotBuffer+1))
	if capacity != cap(buf) || capacity > maxSpareBuffer {
		return
	}
	if s.free == nil {
		s.free = make([][][]byte, spareClasses)
	}
	if s.bytes+capacity <= limit {
		s.free[class] = append(s.free[class], buf)
		s.bytes += capacity
		return
	}
	for other := spareClasses - 1; other >= 0; other-- {
		if len(s.free[other]) > 0 && (other != class || s.bytes > limit) {
			s.pop(other)
			return
		}
	}
}

// Take returns an empty buffer for the given number of bytes, or nil if those are too many for one.
func (s *SpareBuffers) Take(size int) []byte {
	class, capacity := spareClass(max(size, maxSlotBuffer+1))
	switch {
	case capacity > maxSpareBuffer:
		return nil
	case s.free == nil || len(s.free[class]) == 0:
		return make([]byte, 0, capacity)
	}
	return s.pop(class)[:0]
}

func (s *SpareBuffers) pop(class int) []byte {
	list := s.free[class]
	last := len(list) - 1
	buf := list[last]
	list[last], s.free[class] = nil, list[:last]
	s.bytes -= cap(buf)
	return buf
}

// Ration limits the memory that the writer keeps beyond its uncommitted records, so that the logs
// of a client can share a fixed amount. Half of it is for spare buffers. The other half is for
// committed records, unless WriterConfig.RetainBytes is set. The limit applies from the next
// commit.
func (w *Writer) Ration(bytes int) { w.ration = max(bytes/2, leastRetained) }

// Kept returns the size of the memory that Ration and RationOlder limit.
func (w *Writer) Kept() int {
	if w.cfg.RetainBytes != 0 {
		return w.spare.bytes
	}
	return w.spare.bytes + w.retainedBytes + len(w.older.pages)*pageBytes
}

func (w *Writer) retainLimit() int {
	if w.cfg.RetainBytes != 0 {
		return w.cfg.RetainBytes
	}
	return min(w.ration, defaultRetainBytes)
}

// oldestIsSpare reports whether the oldest committed record should make room for the append that
// waits. A log that takes turns is slow, and would otherwise touch fresh memory for a long time.
func (w *Writer) oldestIsSpare() bool {
	return w.awaited && w.cfg.RetainBytes == 0 && bits.OnesCount16(w.slot(w.low).acks) == len(w.nodes)
}
