package lst

import (
	"errors"
	"io"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/btrlog/btrlog/lst/vfs"
)

// A segment may lack the checksums of its file system (vfs.Checksummer). The store's own checksums
// are no substitute: a stale half of a mirror looks like a store that ends earlier. Only a new file
// can have them, so the store replaces such segments:
//
//   - It appends to none of them. It leaves the active one as it does after a tear, and swaps the
//     next one for a file with the same header (CS1).
//   - It copies the finished ones in the background. A copy takes the original's place only if it
//     is durable and all its frames are intact (CS2). Otherwise it could have been read from the
//     stale disk, and would destroy the good version on the other.

const (
	// replacementName is the copy of a segment until it takes that segment's place.
	replacementName = "REPLACEMENT"
	// replaceAgainAfter is the pause before another attempt, for example on a full disk.
	replaceAgainAfter = time.Second
)

var (
	errNotYet     = errors.New("lst: the segment cannot be replaced yet")
	errCopyBroken = errors.New("lst: the copy of a segment has damaged frames")
)

// findChecksummer notes whether the store's files may lack checksums.
func (s *Store) findChecksummer() {
	if c, ok := s.options.FS.(vfs.Checksummer); ok && c.MayLackChecksums(s.dir) {
		s.checksummer = c
		_ = s.options.FS.Remove(s.replacementPath()) // a crash may have left one, which only takes space
	}
}

func (s *Store) replacementPath() string { return filepath.Join(s.dir, replacementName) }

func (s *Store) lacksChecksums(path string) (bool, error) {
	if s.checksummer == nil {
		return false, nil
	}
	return s.checksummer.LacksChecksums(path)
}

// prepareToLeave creates the successor of an active segment that lacks checksums. On a full disk it
// takes the space from the cushion, because the store must still record the trims that free space.
func (s *Store) prepareToLeave() error {
	if s.spare != nil || s.adoptingSpare || s.salvaged != 0 {
		return nil
	}
	size := s.nextSize()
	create := func() (err error) {
		s.spare, err = s.createSegment(s.active.head.number+1, size)
		return err
	}
	err := create()
	if isNoSpace(err) {
		size = min(size, max(s.cushionBytes()/2, minSegmentBytes))
		err = s.cushion.Spend(size, create)
	}
	if isNoSpace(err) || isResourceShortage(err) {
		return nil // ensureSpare keeps trying
	}
	return err
}

// renewUnused swaps a segment that is not part of the store yet for a file with only its header, if
// it lacks checksums. It returns the file's new length. The segment exists at all times (SU3).
func (s *Store) renewUnused(path string, head []byte, length int64) (int64, error) {
	if lacks, err := s.lacksChecksums(path); !lacks || err != nil {
		return length, err
	}
	// This has its own name, because a finished segment may be being copied.
	draft := s.replacementPath() + ".next"
	err := s.writeDraft(draft, func(f vfs.File) error {
		_, err := f.WriteAt(head, 0)
		return err
	})
	if err == nil {
		err = s.checksummer.Replace(path, draft)
	}
	if err != nil {
		_ = s.options.FS.Remove(draft) // the next attempt removes it otherwise
		return 0, err
	}
	return int64(len(head)), s.options.FS.SyncDir(s.dir)
}

// writeDraft creates a file anew, fills it and syncs it.
func (s *Store) writeDraft(path string, fill func(vfs.File) error) error {
	if err := s.options.FS.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := s.options.FS.Create(path, 0)
	if err != nil {
		return err
	}
	if err = fill(f); err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// startReplacing replaces the segments that lack checksums. In Inline mode it tries that once.
// Otherwise it goes on in the background until it is done or the store closes.
func (s *Store) startReplacing() {
	if s.checksummer == nil {
		return
	}
	var left []uint32
	list := *s.index.files.list.Load()
	for i := range list {
		left = append(left, list[len(list)-1-i].number) // the oldest are the likeliest to be dropped
	}
	if s.options.Inline {
		s.replaceEach(left)
		return
	}
	s.replacing.Go(func() {
		for left = s.replaceEach(left); len(left) > 0; left = s.replaceEach(left) {
			select {
			case <-s.stop:
				return
			case <-time.After(replaceAgainAfter):
			}
			_, _ = s.Reclaim() // it may free the space for a copy, and the next commit reports any error
		}
	})
}

// replaceEach returns the segments that need another attempt. A damaged segment gets none before
// the next Open. Its readers report the damage.
func (s *Store) replaceEach(numbers []uint32) (left []uint32) {
	for _, n := range numbers {
		if s.usable() != nil {
			return nil
		}
		if err := s.replace(n); err != nil && !errors.Is(err, errCopyBroken) && s.index.files.get(n) != nil {
			left = append(left, n)
		}
	}
	return left
}

// replace puts a copy in the place of a segment, if that lacks checksums.
func (s *Store) replace(n uint32) error {
	path, draft := segmentPath(s.dir, n), s.replacementPath()
	if lacks, err := s.lacksChecksums(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if !lacks || err != nil {
		return err
	}
	if err := s.finishSegment(n); err != nil {
		return err
	}
	r := rereader(s.options.FS, s.dir)
	old, err := r.segment(n)
	var next *recSegment
	if err == nil {
		next, err = r.segment(n + 1)
	}
	var damage *Corruption
	switch {
	case errors.As(err, &damage), errors.Is(err, fs.ErrNotExist),
		err == nil && (old.reason != "" || next.prev.seg() != n):
		return errCopyBroken
	case err != nil:
		return err
	}
	// The copy must leave the commits their space.
	end := next.prev.off()
	if free, err := s.checksummer.FreeBytes(s.dir); err != nil || free < end+s.options.SegmentBytes {
		return errors.Join(err, errNotYet)
	}
	defer func() { _ = s.options.FS.Remove(draft) }() // it is gone if all went well
	if err := s.writeDraft(draft, func(f vfs.File) error { return s.copySegment(f, old, end) }); err != nil {
		return err
	}
	old.path = draft
	reached, err := r.walk(old, int64(old.head.dataStart), end, func(frameHead, []byte, pos) error { return nil })
	if err != nil {
		return err
	}
	if reached < end {
		return errCopyBroken
	}
	return s.swapIn(n, draft)
}

// finishSegment makes sure that a durable link says where a segment ends, even in an idle store.
func (s *Store) finishSegment(n uint32) (err error) {
	s.mu.Lock()
	if s.salvaged == 0 && s.active.head.number == n && s.cutEnd != 0 {
		err = s.beginNext()
	}
	finished := s.salvaged == 0 && s.applied.seg() > n
	s.mu.Unlock()
	if err != nil || !finished {
		return errors.Join(err, errNotYet)
	}
	return s.Sync()
}

// copySegment copies a segment whose frames end at the given offset. The copy gets the same header
// and length. It pauses half of the time, to leave the device to commits.
func (s *Store) copySegment(dst vfs.File, from *recSegment, end int64) error {
	src, err := s.options.FS.Open(from.path, vfs.ReadOnly)
	if err != nil {
		return err
	}
	defer func() { _ = src.Close() }() // it was only read
	buf := make([]byte, copyAtOnce)
	for off := int64(0); off < end; off += copyAtOnce {
		began := time.Now()
		n, err := src.ReadAt(buf[:min(copyAtOnce, end-off)], off)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		if _, err := dst.WriteAt(buf[:n], off); err != nil {
			return err
		}
		if off > 0 && off%copyBeforeSync == 0 {
			if err := dst.Sync(); err != nil {
				return err
			}
		}
		if err := s.usable(); err != nil {
			return err
		}
		s.throttle(min(time.Since(began), maxPause))
	}
	if from.size > end {
		_, err = dst.WriteAt([]byte{0}, from.size-1)
	}
	return err
}

// swapIn renames a copy to its segment, unless that has been dropped meanwhile.
func (s *Store) swapIn(n uint32, draft string) error {
	s.reclaimMu.Lock()
	defer s.reclaimMu.Unlock()
	f := s.index.files.get(n)
	if f == nil {
		return nil
	}
	if err := s.checksummer.Replace(f.path, draft); err != nil {
		return err
	}
	// The original keeps its space for as long as it is open.
	s.index.files.mu.Lock()
	s.index.files.closeLocked(f)
	s.index.files.mu.Unlock()
	return s.options.FS.SyncDir(s.dir)
}
