package lst

import (
	"fmt"

	"github.com/btrlog/btrlog/lst/vfs"
)

// Pre-zeroing the space for the next appends in Buffered mode (vfs.Readier).
//
// A small write(2) into the page cache spends most of its time allocating a new page. In addition,
// a sync takes twice as long after the file has grown or a new block was written, because it must
// also write the file system's journal. A commit therefore first writes zeros over the next part of
// its segment, called a unit. Later commits find the pages, the file length and the blocks already
// in place. The format allows zeros after the end of a segment's data (docs/format/LST.md, "zeros
// or EOF").
//
// The zeros never overwrite a record:
//
//   - A commit writes the zeros before its own data, and never below its own offset (PZ1). That
//     offset is the most recently assigned one, so all data that is acknowledged or in flight lies
//     below it.
//   - No other write is assigned an offset until the zeros are written: prepare waits while
//     Store.prezeroing is set (PZ2). Otherwise the zeros could overwrite an acknowledged record.
//   - Each range is zeroed once (PZ3). writeSegment.ready starts after the written data and only
//     grows.
//
// Zeroing runs at most one unit ahead, so a sync flushes at most one unit of zeros.

// readyUnits is how many bytes are pre-zeroed at a time. 0 disables pre-zeroing.
type readyUnits struct{ acknowledged, forced int64 }

// prezeroRange returns the range to pre-zero for p, which has its offset but is not written yet. If
// n is not 0, the caller must call prezero and then, under mu, prezeroDone. Caller holds mu.
func (s *Store) prezeroRange(p *pending, force bool) (off int64, n int) {
	w := p.seg
	unit := w.units.acknowledged
	if force {
		unit = w.units.forced
	}
	end := p.off + int64(len(p.buf))
	if end <= w.ready || unit == 0 || s.dsync {
		return 0, 0
	}
	off = max(w.ready, p.off)
	w.ready = end
	// A long write already allocates many pages at once.
	if int64(len(p.buf)) > unit/4 {
		return 0, 0
	}
	to := min(alignUp(end, unit), w.size)
	if to <= end {
		return 0, 0
	}
	off = max(off, to-unit)
	w.ready, s.prezeroing = to, true
	return off, int(to - off)
}

// prezero writes the zeros. It ignores errors, because nothing depends on the zeros and later
// writes will report a bad disk.
func prezero(f vfs.File, off int64, n int) {
	_ = f.(vfs.Readier).Ready(off, n) // any other file has no unit
}

// prezeroDone allows the next write to get its offset. The caller holds mu and wakes the waiters.
func (s *Store) prezeroDone() { s.prezeroing = false }

// waitPrezero waits until no zeros are being written, so that the next write may get its offset
// (PZ2). Caller holds mu, which is released during the wait.
func (s *Store) waitPrezero() error {
	if !s.prezeroing || s.waitUntil(func() bool { return !s.prezeroing }) {
		return nil
	}
	return fmt.Errorf("lst: waited %v for %s to be zeroed for the next commits", maxWait, s.active.path)
}
