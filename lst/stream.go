package lst

import (
	"runtime"
	"sort"
	"sync/atomic"
)

// stream is the index of one stream. The writer changes it under the store's lock, and readers use
// the atomic fields. A sequence lock lets Stat read several fields consistently: ver is odd during
// a change, and a reader retries if ver was odd or has changed.
//
// The fields for an append at the end share the first 64-byte cache line. With ten thousand
// streams, every further cache line would be a cache miss. The record count and the contiguous end
// are derived, so such an append does not have to update them.
type stream struct {
	id        StreamID
	ver       atomic.Uint32
	runSeg    uint32                    // writer: the base of run's cells
	eof       atomic.Uint64             // highest sequence ever + 1
	bytes     atomic.Uint64             // payload present
	run       *[leafSlots]atomic.Uint64 // writer: the cells for the next append; nil for the slow path
	dirtyFrom uint64                    // writer: no leaf below this base has changed since dirty was set
	dirty     bool                      // writer: in index.dirtyStreams
	gone      bool                      // writer: deleted
	cut       bool                      // writer: truncated since its last snapshot entry
	frozen    bool                      // an immutable copy for a frozen view
	checked   uint32                    // writer: number of the last batch check that saw it

	trim   atomic.Uint64           // sequences below are gone
	low    atomic.Uint64           // lowest present, eof if none
	gap    atomic.Uint64           // end of the run that starts at low, 0 if that is eof
	holes  atomic.Uint64           // sequences in [low, eof) that are not present
	leaves atomic.Pointer[[]*leaf] // ascending by base
	tail   *leaf                   // writer: the leaf added to last, nil or in leaves
	inner  atomic.Uint32           // incremented before any change below eof, except trims
	born   uint32                  // writer: index.begun at creation; 0 once it is in a base
	// old lists the versions that frozen views need, newest first. It also pads the struct to two
	// cache lines. A 112-byte struct would not be aligned to cache lines.
	old atomic.Pointer[streamOld]
}

// count returns the number of records present.
func (st *stream) count() uint64 { return st.eof.Load() - st.low.Load() - st.holes.Load() }

// contig returns the end of the run of present records that starts at the stream's lower bound
// (low).
func (st *stream) contig() uint64 {
	if g := st.gap.Load(); g != 0 {
		return g
	}
	return st.eof.Load()
}

func (st *stream) setEnds(low, contig, eof, count uint64) {
	st.low.Store(low)
	if contig == eof {
		contig = 0
	}
	st.gap.Store(contig)
	st.holes.Store(eof - low - count)
	st.eof.Store(eof)
}

// copyState gives st the bounds and the list of leaves of another stream.
func (st *stream) copyState(from *stream) {
	st.trim.Store(from.trim.Load())
	st.low.Store(from.low.Load())
	st.gap.Store(from.gap.Load())
	st.holes.Store(from.holes.Load())
	st.eof.Store(from.eof.Load())
	st.bytes.Store(from.bytes.Load())
	st.leaves.Store(from.leaves.Load())
}

func (st *stream) list() []*leaf {
	if p := st.leaves.Load(); p != nil {
		return *p
	}
	return nil
}

// findLeaf returns the leaf that covers seq and its index, or nil and the index at which to insert
// it.
func findLeaf(ls []*leaf, seq uint64) (*leaf, int) {
	base := seq &^ (leafSlots - 1)
	n := len(ls)
	if n == 0 || ls[n-1].base < base {
		return nil, n
	}
	// In a dense stream, the index follows from the first leaf.
	if d := (base - ls[0].base) >> leafShift; base >= ls[0].base && d < uint64(n) && ls[d].base == base {
		return ls[d], int(d)
	}
	i := sort.Search(n, func(i int) bool { return ls[i].base >= base })
	if ls[i].base == base {
		return ls[i], i
	}
	return nil, i
}

// findRun updates st.run, the cells for appends at the end. The writer calls it after any other
// kind of change.
func (st *stream) findRun() {
	st.run = nil
	ls := st.list()
	if len(ls) == 0 || st.gone {
		return
	}
	l := ls[len(ls)-1]
	o := l.open.Load()
	if o == nil || len(o.cells) != leafSlots || o.far != nil || l.queued || l.ref != 0 ||
		l.base != st.eof.Load()&^(leafSlots-1) {
		return
	}
	st.run, st.runSeg = (*[leafSlots]atomic.Uint64)(o.cells), o.base
}

// noteAdded updates the stream's bounds after record seq was added. Before that, the stream had
// count records, which were contiguous up to contig.
func (st *stream) noteAdded(seq, count, contig uint64) {
	low, eof := st.low.Load(), max(st.eof.Load(), seq+1)
	switch {
	case count == 0:
		low, contig = seq, seq+1
	case seq < low:
		low, contig = seq, st.runEnd(seq)
	case seq == contig && seq+1 == eof:
		contig = eof
	case seq == contig:
		contig = st.runEnd(seq)
	}
	st.setEnds(low, contig, eof, count+1)
}

// resetEnds recomputes the stream's bounds after a trim or a load. The argument count is the number
// of records present, and contig was the contiguous end.
func (st *stream) resetEnds(count, contig uint64) {
	eof := st.eof.Load()
	if count == 0 {
		st.setEnds(eof, eof, eof, 0)
		return
	}
	low := st.nextPresent(max(st.low.Load(), st.trim.Load()), eof)
	if contig <= low {
		contig = st.runEnd(low)
	}
	st.setEnds(low, contig, eof, count)
}

// runEnd returns the end of the run of present records that holds seq.
func (st *stream) runEnd(seq uint64) uint64 {
	ls := st.list()
	for {
		l, _ := findLeaf(ls, seq)
		if l == nil {
			return seq
		}
		seq = l.base + uint64(l.nextClear(int(seq&(leafSlots-1))))
		if seq != l.base+leafSlots {
			return seq
		}
	}
}

// nextPresent returns the first present sequence in [seq, end), or end if there is none.
func (st *stream) nextPresent(seq, end uint64) uint64 {
	ls := st.list()
	_, i := findLeaf(ls, seq)
	for ; i < len(ls) && ls[i].base < end; i++ {
		k := ls[i].below(seq)
		if st.frozen {
			k = st.frozenNext(ls[i], k)
		} else {
			k = ls[i].next(k)
		}
		if k < leafSlots {
			return min(end, ls[i].base+uint64(k))
		}
	}
	return end
}

// after returns the lowest record in [from, to) that was present at some moment during the
// call; ok is false if there was none. See LS10.
func (st *stream) after(from, to uint64) (seq uint64, ok bool) {
	for {
		inner, low := st.inner.Load(), max(from, st.trim.Load())
		end := min(to, st.eof.Load()) // before the leaves, so that later appends are ignored
		seq = end
		if low < end {
			seq = st.nextPresent(low, end)
		}
		// Make sure that no record was skipped. The skipped range must not have been trimmed in the
		// meantime, and no record must have been added to a hole before the record that was found.
		if st.trim.Load() <= low && (seq == low && seq < end || st.inner.Load() == inner) {
			return seq, seq < end
		}
	}
}

// bounds returns the ends of a stream and its leaves at one moment.
func (st *stream) bounds() (trim, eof uint64, ls []*leaf) {
	for {
		ver := st.ver.Load()
		if ver&1 != 0 {
			runtime.Gosched()
			continue
		}
		trim, eof, ls = st.trim.Load(), st.eof.Load(), st.list()
		if st.ver.Load() == ver {
			return trim, eof, ls
		}
	}
}
