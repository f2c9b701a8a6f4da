package lst

import "time"

// Direct writes bypass the page cache. Once a record has left the tail cache, its first read would
// go to the device, which is a hundred times slower than memory. The background goroutine therefore
// asks the kernel to read new data back ahead of time. The kernel can evict these pages whenever it
// needs the memory. Options.NoPageCache turns this off for stores that are rarely read.
//
// Reading back starts after warmUnit bytes were written. It proceeds one block at a time with
// pauses, so a commit waits for the read of at most one block. Only whole blocks before the end of
// the store are read, because a direct write to a page that is being read would have to wait.

const (
	warmUnit  = 1 << 20
	warmBlock = 128 << 10
	warmRest  = time.Millisecond
)

// beginWarm is called once, when the end of the store is known.
func (s *Store) beginWarm() {
	s.warms = s.dsync && s.direct.is(directYes) && !s.options.Inline && !s.options.NoPageCache
	// The previous process has read back all of its data except for less than one warmUnit.
	from := max(0, s.applied.off()-warmUnit)
	s.warm = mkpos(s.applied.seg(), from-from%warmBlock)
}

// warmDue reports whether a full unit, or the end of a segment, is waiting to be read back.
// Caller holds mu.
func (s *Store) warmDue() bool { return s.warms && s.applied-s.warm >= warmUnit }

// warmNext asks the kernel to read the next block back. It returns false if none is left.
func (s *Store) warmNext() bool {
	s.mu.Lock()
	at, end := s.warm, s.applied
	if !s.warms || end-at < warmBlock {
		s.mu.Unlock()
		return false
	}
	f := s.index.files.get(at.seg())
	size := int64(0) // stays 0 for a dropped segment, or an older one of a previous process
	switch {
	case f == nil:
	case at.seg() == end.seg():
		size = end.off()
	case at.seg() == s.linkPrev.seg():
		size = s.linkPrev.off() // only zeros follow
	case f.header.Load() != nil:
		size = int64(f.header.Load().size)
	}
	n := min(warmBlock, size-at.off())
	if n <= 0 {
		s.warm = mkpos(at.seg()+1, 0)
	} else {
		s.warm += pos(n)
	}
	s.mu.Unlock()
	if n > 0 {
		s.index.files.warm(byteRun{from: at, to: at + pos(n)})
	}
	return true
}
