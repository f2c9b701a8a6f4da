package lst

import "slices"

const (
	// smallRecord is the size up to which the way into the tail cache costs more than the copy.
	smallRecord = 1 << 10
	// shortestRun is the number of following records from which one copy for all pays.
	shortestRun = 4
)

// readCachedRun fills the window with a record from the tail cache, and with those that follow it
// closely. The record has n bytes from the position at on. It reports whether the window has it
// now.
func (it *Iterator) readCachedRun(seq uint64, at pos, n int) bool {
	x := it.view.index
	if it.back || n > smallRecord {
		return false
	}
	if f := x.files.get(at.seg()); f == nil || f.header.Load() == nil { // it has the salt
		return false
	}

	length := it.runLength(seq, at, n)
	if length == 0 {
		return false
	}
	it.window = slices.Grow(it.window[:0], length)[:length]
	it.windowAt, it.windowUsed = at, 0
	if !x.cache.read(it.window, at) {
		it.window = it.window[:0]
	}
	return len(it.window) > 0
}

// runLength returns the bytes up to the end of a later record in the same leaf, or 0. That record
// is in the index, so the writer has finished all bytes before it.
func (it *Iterator) runLength(seq uint64, at pos, n int) (length int) {
	last := min(it.to-1, seq|(leafSlots-1))
	for ahead := uint64(shortestRun); ; ahead *= 4 {
		probe := min(seq+ahead, last)
		s, err := it.slot(probe)
		if err != nil || s.at <= at+pos(n) || s.at.seg() != at.seg() {
			return length
		}

		// Records of other streams may lie in between, but they must not be most of the copy.
		bytes := int(s.at-at) + int(s.n)
		if bytes > min(readAhead, 2*int(probe-seq+1)*(n+maxRecordHead)) {
			return length
		}
		length = bytes
		if probe == last {
			return length
		}
	}
}
