package lst

import (
	"encoding/binary"
	"math/bits"
	"math/rand/v2"
	"sync/atomic"
	"unsafe"
)

// streamTable is a hash table of streams by id, used by all appends and point reads. A lookup
// touches one cache line, while the ordered trie needs several. The table has one writer and any
// number of lock-free readers.
//
// Probing is linear. A slot's hash is set only once, after its stream is stored. Removing a stream
// leaves the hash as a tombstone. When half of the slots are used, the writer builds a new table
// without the tombstones.
type streamTable struct {
	mem  atomic.Pointer[tableMem]
	used int // slots with a hash
	live int
}

type tableMem struct {
	seed  uint64
	mask  uint32
	slots []tableSlot
}

type tableSlot struct {
	hash atomic.Uint32 // 0: free
	// cells is the distance from st to st.run, in cache lines. It lets the writer prefetch both at
	// once, instead of waiting for one cache miss after the other. It may be out of date.
	cells int32
	st    atomic.Pointer[stream]
}

func (m *tableMem) hash(id *StreamID) uint32 {
	hi, lo := bits.Mul64(binary.LittleEndian.Uint64(id[:8])^m.seed,
		binary.LittleEndian.Uint64(id[8:])^0x9e3779b97f4a7c15^m.seed>>32)
	return max(uint32(hi^lo), 1)
}

func (t *streamTable) get(id *StreamID) *stream {
	m := t.mem.Load()
	if m == nil {
		return nil
	}
	h := m.hash(id)
	for i := h & m.mask; ; i = (i + 1) & m.mask {
		s := &m.slots[i]
		switch s.hash.Load() {
		case 0:
			return nil
		case h:
			if st := s.st.Load(); st != nil && st.id == *id {
				return st
			}
		}
	}
}

// prefetch prefetches the first slot that get will probe.
func (t *streamTable) prefetch(id *StreamID) {
	if m := t.mem.Load(); m != nil {
		m.prefetch(id)
	}
}

func (m *tableMem) prefetch(id *StreamID) { prefetch(unsafe.Pointer(&m.slots[m.hash(id)&m.mask])) }

// prefetchStream prefetches the stream that get will most likely find, and the cell that its record
// seq will most likely fill. Writer only.
func (t *streamTable) prefetchStream(id *StreamID, seq uint64) (found *tableSlot) {
	m := t.mem.Load()
	if m == nil {
		return nil
	}
	h := m.hash(id)
	for i := h & m.mask; ; i = (i + 1) & m.mask {
		switch s := &m.slots[i]; s.hash.Load() {
		case h:
			st := unsafe.Pointer(s.st.Load())
			prefetchBoth(st, uintptr(st)+uintptr(s.cells)*cacheLine+uintptr(seq&(leafSlots-1))*8)
			return s
		case 0:
			return nil
		}
	}
}

// noteCells updates the slot's hint. Writer only.
func (s *tableSlot) noteCells(st *stream) {
	if st == nil || st.run == nil {
		return
	}
	// Store only a change, because readers share the cache line.
	if d := int32(int(uintptr(unsafe.Pointer(st.run))-uintptr(unsafe.Pointer(st))) / cacheLine); d != s.cells {
		s.cells = d
	}
}

// put adds a stream, or replaces the one with the same id. Writer only.
func (t *streamTable) put(st *stream) {
	m := t.mem.Load()
	if m == nil || 2*t.used >= len(m.slots) {
		m = t.grow(m)
	}
	h := m.hash(&st.id)
	var left *tableSlot // a tombstone with the same hash
	for i := h & m.mask; ; i = (i + 1) & m.mask {
		s := &m.slots[i]
		switch s.hash.Load() {
		case 0:
			t.live++
			if left != nil {
				left.st.Store(st)
				return
			}
			t.used++
			s.st.Store(st) // before the slot can be found
			s.hash.Store(h)
			return
		case h:
			if old := s.st.Load(); old == nil {
				left = s // keep probing, because the stream may be in a later slot
			} else if old.id == st.id {
				s.st.Store(st)
				return
			}
		}
	}
}

// del removes the stream with this id. Writer only.
func (t *streamTable) del(id *StreamID) {
	m := t.mem.Load()
	if m == nil {
		return
	}
	h := m.hash(id)
	for i := h & m.mask; ; i = (i + 1) & m.mask {
		s := &m.slots[i]
		switch s.hash.Load() {
		case 0:
			return
		case h:
			if st := s.st.Load(); st != nil && st.id == *id {
				s.st.Store(nil)
				t.live--
				return
			}
		}
	}
}

func (t *streamTable) grow(old *tableMem) *tableMem {
	n := 16
	for n < 4*(t.live+1) {
		n *= 2
	}
	m := &tableMem{seed: rand.Uint64(), mask: uint32(n - 1), slots: make([]tableSlot, n)}
	t.used = 0
	if old != nil {
		m.seed = old.seed
		for k := range old.slots {
			s := &old.slots[k]
			st := s.st.Load()
			if st == nil {
				continue
			}
			i := s.hash.Load() & m.mask
			for m.slots[i].hash.Load() != 0 {
				i = (i + 1) & m.mask
			}
			m.slots[i].st.Store(st)
			m.slots[i].hash.Store(s.hash.Load())
			t.used++
		}
	}
	t.mem.Store(m)
	return m
}
