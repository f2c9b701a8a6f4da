package lst

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/btrlog/btrlog/lst/vfs"
)

// Scanning the unused tail of a segment.
//
// After a restart, the store continues in a preallocated file, whose tail must be empty. Recovery
// checks only a short window after the end of the log. The background goroutine scans the rest.
// Meanwhile, commits use the part that is known to be empty, and wait only if they catch up with
// the scan.

// zeroWindow is the number of bytes that recovery checks after the end of the log if it may defer
// the rest of the check. It is more than overlapped writes can span (OV3).
const zeroWindow = 4 << 20

// cleanWindow replaces zeroWindow after a clean Close. If a later process crashed during its first
// write, the background scan finds the remains of that write.
const cleanWindow = 64 << 10

// checkTo returns the offset at which recovery stops checking the tail of s for nonzero bytes.
func (r *recovery) checkTo(s *recSegment, from int64) int64 {
	window := int64(zeroWindow)
	if r.clean || r.narrow {
		window = cleanWindow
	}
	if !r.deferZeros || r.check || s.size-from <= window {
		return s.size
	}
	if r.unchecked == nil {
		r.unchecked = map[uint32]int64{}
	}
	r.unchecked[s.number] = from + window
	return from + window
}

// nearBytes is the read size for searches that usually succeed immediately.
const nearBytes = 64 << 10

// scanBuffer returns a buffer of n bytes that is valid until the next call. It is reused because,
// in a new process, allocating memory takes longer than reading into it.
func (r *recovery) scanBuffer(n int) []byte {
	if cap(r.scan) < n {
		r.scan = make([]byte, max(n, nearBytes+frameHeadBytes))
	}
	return r.scan[:n]
}

// zeroCheck is the tail of a preallocated file that recovery has not checked.
type zeroCheck struct {
	w    *writeSegment
	from int64
}

const (
	tailScanBytes = 256 << 10 // bytes per read
	tailScanStep  = 1 << 20   // bytes released to commits at a time

	firstCalls = 20 * time.Millisecond
)

// delayBackground briefly delays background work, so that the first calls after Open have the CPU
// and the disk to themselves. Those calls rarely depend on background work. A call that does depend
// on it ends the delay.
func (s *Store) delayBackground() {
	s.mu.Lock()
	needless := s.spare == nil && !s.adoptingSpare // the next segment is more urgent
	s.mu.Unlock()
	if needless {
		return
	}
	t := time.NewTimer(firstCalls)
	defer t.Stop()
	select {
	case <-t.C:
	case <-s.wake:
	case <-s.stop:
	}
}

// checkZeros scans the tails that recovery has not checked. A frame with a claim beyond the end of
// the log proves that durable data is damaged. Any other data only makes that part of the file
// unusable, because stale frames of a torn write must never follow new frames.
func (s *Store) checkZeros() {
	s.mu.Lock()
	checks, end := s.checks, s.resumedAt
	s.checks = nil
	s.mu.Unlock()
	var buf []byte
	if len(checks) > 0 {
		buf = make([]byte, tailScanBytes)
	}
	for _, c := range checks {
		claim, at, err := s.scanTail(c, buf)
		usable := err == nil && at == 0
		if usable {
			usable, err = s.settleSpare(c.w)
		}
		s.mu.Lock()
		spare := c.w.head.number > end.seg()
		switch {
		case errors.Is(err, ErrClosed):
		case err != nil:
			s.latch(err)
		case claim > end:
			damage := &Corruption{File: segmentPath(s.dir, end.seg()), Offset: end.off(), Reason: fmt.Sprintf(
				"no valid frame here, but the frame at %v was written when everything below %v was durable", at, claim)}
			s.mu.Unlock()
			s.coldFailed(damage) // the next Open checks everything and can report the losses
			s.mu.Lock()
		case usable && !spare:
			c.w.size = c.w.head.room()
		case usable:
			s.spare = c.w
		}
		c.w.sizeLimited = false
		if spare {
			s.creatingSpare, s.adoptingSpare = false, false // ensureSpare rebuilds an unusable spare
		}
		s.cond.Broadcast()
		s.mu.Unlock()
	}
}

// scanTail scans for nonzero bytes, starting at c.from. It returns the highest claim and the
// position of the data found. That position is 0 if the tail is empty.
func (s *Store) scanTail(c zeroCheck, buf []byte) (claim, at pos, err error) {
	f, err := s.options.FS.Open(c.w.path, vfs.ReadOnly)
	if err != nil {
		return 0, 0, err
	}
	defer f.Close()
	size := int64(c.w.head.size)
	for off := c.from; off < size; {
		begin := time.Now()
		for to := min(off+tailScanStep, size); off < to; {
			n, err := f.ReadAt(buf[:min(int64(len(buf)), to-off)], off)
			if err != nil && !errors.Is(err, io.EOF) {
				return 0, 0, err
			}
			if i := firstByte(buf[:n]); i < n {
				return s.claimsFrom(c, f, off+int64(i))
			}
			if off += int64(n); n == 0 {
				return 0, 0, nil // end of a growing file
			}
		}
		if !s.seenEmpty(c.w, off) {
			return 0, 0, ErrClosed
		}
		s.throttle(min(time.Since(begin), maxPause)) // leave device time for commits
	}
	return 0, 0, nil
}

// claimsFrom returns the highest claim among the frames at or after off, and that frame's position.
func (s *Store) claimsFrom(c zeroCheck, f vfs.File, off int64) (claim, at pos, err error) {
	at = mkpos(c.w.head.number, off)
	r := &recovery{fs: s.options.FS, dir: s.dir}
	rs := &recSegment{number: c.w.head.number, path: c.w.path, head: c.w.head, size: int64(c.w.head.size)}
	err = r.claims(rs, f, off, func(p, frame pos) {
		if p > claim {
			claim, at = p, frame
		}
	})
	return claim, at, err
}

// seenEmpty lets commits use a file up to the given offset. It returns false if the store is
// closing.
func (s *Store) seenEmpty(w *writeSegment, off int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w.sizeLimited {
		w.size = min(off&^(int64(w.head.block)-1), w.head.room())
		if s.waiting > 0 {
			s.cond.Broadcast()
		}
	}
	return !s.closed
}

// waitTailScan waits until the tail scan has released the wanted number of bytes to commits or has
// finished. Caller holds mu.
func (s *Store) waitTailScan(want int64) error {
	s.urgent++
	defer func() { s.urgent-- }()
	w := s.active
	s.wakeBackground() // the scan may not have started
	if !s.waitUntil(func() bool { return s.active != w || !w.sizeLimited || want <= s.room() }) {
		return fmt.Errorf("lst: waited %v for the scan of the unused part of %s", maxWait, w.path)
	}
	if s.err == nil && s.closed {
		return ErrClosed
	}
	return s.err
}

// roomSoon returns the free space that the active segment will have after the tail scan.
// Caller holds mu.
func (s *Store) roomSoon() int64 {
	if s.active.sizeLimited {
		return s.active.head.room() - s.nextOffset
	}
	return s.room()
}

// firstByte returns the index of the first nonzero byte, or len(b) if there is none.
func firstByte(b []byte) int {
	i := 0
	for ; len(b)-i >= len(zeroPage) && bytes.Equal(b[i:i+len(zeroPage)], zeroPage[:]); i += len(zeroPage) {
	}
	for i < len(b) && b[i] == 0 {
		i++
	}
	return i
}

var zeroPage [4096]byte
