package lst

import (
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog/lst/vfs"
)

// Zero-filling segments in Direct mode.
//
// A synced write is slowest when the file system must also update its metadata about allocated and
// written blocks. The next segment is therefore filled with zeros when it is created, so that a
// commit only overwrites blocks. The price is that the device writes every byte twice.
//
// For large commits, the zeros cost more than they save. They also do harm when commits need the
// device's bandwidth. In both cases, the segment's space is only reserved, not filled. It still
// reads as zeros, but each commit adds a block to the file system's journal. If commits become
// small again, the background goroutine fills the rest of the active segment. Commits must stay out
// of the range that is being filled:
//
//   - Under mu, the background goroutine lowers the segment's size to the start of the range (PZ4).
//     It restores the size once the zeros are written. Otherwise the zeros could overwrite an
//     acknowledged record.

const (
	largeWrite = 64 << 10 // at this average write size or more, the next segment is only reserved
	// smallWrite is the average below which segments are always filled. A lone 8 KiB page is below
	// it, because a writer that waits for each commit cannot overload the device.
	smallWrite = 10 << 10
	// fillShare is the largest share of the device's time that filling may take.
	fillShare = 1.0 / 16

	fillAhead = 1 << 20 // space left for commits before the range that is being filled
	fillStep  = 4 << 20 // bytes filled before other background work gets a turn

	fileSystemBlock = 4 << 10 // the default of ext4 and XFS
)

// recordWriteSize updates the moving average of the write size. Caller holds mu.
func (s *Store) recordWriteSize(bytes int) {
	const writes = 32
	s.avgWriteBytes += (int64(bytes) - s.avgWriteBytes) / writes
}

// fillLoad estimates how much of the device's time zero-filling takes. The store's mu guards it.
type fillLoad struct {
	perByte float64   // nanoseconds that the latest fill took for each byte
	since   time.Time // when the previous segment was created
	written int64     // Store.written at that time
}

// skipsFill reports whether the segment that is being created should only be reserved.
func (s *Store) skipsFill() bool {
	if s.cushion.ReservesOnce() {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.options.Inline { // its behaviour must not depend on time
		return s.avgWriteBytes >= largeWrite
	}
	l, now := &s.fill, s.options.Now()
	share := l.perByte * float64(s.written-l.written) / float64(max(now.Sub(l.since), 1))
	l.since, l.written = now, s.written
	return s.avgWriteBytes >= largeWrite || s.avgWriteBytes >= smallWrite && share > fillShare
}

// reservedBlock returns the block size for a segment that is only reserved. A direct write to
// reserved space is three times slower if it is not aligned to the file system's blocks. Small
// segments keep the device's block size, because the padding would eat into their reserve.
func reservedBlock(deviceBlock, segmentBytes int64) int64 {
	const leastSegment = 4 << 20
	if deviceBlock == 1 || segmentBytes < leastSegment || segmentBytes%fileSystemBlock != 0 {
		return deviceBlock
	}
	return max(deviceBlock, fileSystemBlock)
}

// fillDue reports whether commits would benefit from filling the active segment. Caller holds mu.
func (s *Store) fillDue() bool {
	return s.active.reserved && s.avgWriteBytes < smallWrite && !s.options.Inline && !s.cushion.ReservesOnce()
}

// fillReserved fills the next part of the active segment, if that is due, and reports whether
// there is more to fill.
func (s *Store) fillReserved() (more bool) {
	s.mu.Lock()
	w := s.active
	from := max(w.filled, alignUp(s.nextOffset+fillAhead, int64(len(fillZeros()))))
	if !s.fillDue() || w.sizeLimited || s.err != nil || s.closed {
		s.mu.Unlock()
		return false
	}
	if from >= w.head.room() {
		w.reserved = false
		s.mu.Unlock()
		return false
	}
	to := min(from+fillStep, int64(w.head.size))
	w.size, w.sizeLimited = from, true
	s.mu.Unlock()

	err := s.fillPart(w, from, to)

	s.mu.Lock()
	w.size, w.sizeLimited, w.filled = w.head.room(), false, to
	// An error can be ignored. The space reads as zeros anyway, and commits will report a bad disk.
	w.reserved = err == nil && to < int64(w.head.size)
	s.cond.Broadcast()
	more = w.reserved
	s.mu.Unlock()
	return more
}

// fillPart writes zeros to [from, to) of a segment. It also syncs them, so that the next commit
// does not have to.
func (s *Store) fillPart(w *writeSegment, from, to int64) error {
	f, err := s.options.FS.Open(w.path, w.openFlags&^vfs.DSync|vfs.Preparing)
	if err != nil {
		return err
	}
	defer f.Close()
	// Commits have space until they reach the range that is being filled.
	roomy := func(_, more int64) bool { return s.nextOffset+more < w.size-fillAhead/4 }
	if err := s.zeroFill(f, from, to, roomy); err != nil {
		return err
	}
	return f.Sync()
}

// zeroFill writes zeros to [from, to) of a file. It pauses half of the time to leave the device to
// commits, unless a commit needs the space now or soon. To find out whether it may pause, it calls
// the function ahead under mu. That function reports whether the zeros written so far will still
// suffice after commits have added the given number of bytes.
func (s *Store) zeroFill(f vfs.File, from, to int64, ahead func(off, more int64) bool) error {
	zeros := fillZeros()
	begin, before := s.options.Now(), s.writtenBytes()
	var took []time.Duration // of the whole chunks
	for off := from; off < to; {
		// Write whole file system blocks. A direct write that starts inside one is five times
		// slower.
		n := min(to-off, int64(len(zeros))-off%int64(len(zeros)))
		start := s.options.Now()
		if _, err := f.WriteAt(zeros[:n], off); err != nil {
			return err
		}
		off += n
		if s.options.Inline {
			continue
		}
		now := s.options.Now()
		if n == int64(len(zeros)) {
			took = append(took, now.Sub(start))
		}
		pause := min(now.Sub(start), maxPause)
		// Estimate how much commits will add during the pause. A small segment can fill up before
		// the pause ends.
		more := float64(s.writtenBytes()-before) / float64(max(now.Sub(begin), 1)) * float64(pause+lateTimer)
		s.mu.Lock()
		may := ahead(off, int64(more))
		s.mu.Unlock()
		if may {
			s.throttle(pause)
		}
	}
	s.noteFill(took)
	return nil
}

// noteFill learns the device's speed from the times of a fill's writes. It uses the median, because
// one stall must not stop the filling of later segments.
func (s *Store) noteFill(took []time.Duration) {
	const least = 3
	if len(took) < least {
		return
	}
	slices.Sort(took)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fill.perByte = float64(took[len(took)/2]) / float64(len(fillZeros()))
}

// ahead reports whether filling the next segment is far enough ahead to pause. The filled fraction
// of the next segment must be at least twice the used fraction of the active segment. The bytes
// that commits are expected to add count as used. Caller holds mu.
func (s *Store) ahead(done, size, more int64) bool {
	return s.active == nil || float64(done)*float64(s.active.size) >= 2*float64(s.nextOffset+more)*float64(size)
}

func (s *Store) writtenBytes() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.written
}

// fillZeros returns the shared buffer for zeroFill. The buffer is shared because allocating it
// takes as long as writing it.
var fillZeros = sync.OnceValue(func() []byte {
	const n = 256 << 10
	return alignedBuffer(n)[:n]
})
