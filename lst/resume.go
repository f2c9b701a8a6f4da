package lst

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/btrlog/btrlog/lst/vfs"
)

// recover opens the store's directory for writing.
//
// It first runs the read-only steps of recovery, and falls back to salvage if that is enabled. It
// then syncs the recovered data and removes obsolete files (step 5). Finally it initializes the
// writer's positions and snapshot state, and opens the active segment.
func (s *Store) recover(rep *RecoveryReport, copied bool) error {
	s.dsync = s.options.Mode == Direct
	count := &countFS{FS: s.options.FS}
	r := &recovery{
		fs: count, dir: s.dir, index: s.index, report: rep, existing: s.options.Existing, copied: copied,
		lazy: !s.options.Inline || s.options.lazyInline, deferZeros: !s.options.Inline, keepsGap: s.options.Salvage,
	}
	err := r.run()
	var damage *Corruption
	if s.options.Salvage && errors.As(err, &damage) {
		r, err = s.salvage(count, rep)
	}
	defer func() { rep.Reads, rep.BytesRead = int(count.calls.Load()), count.bytes.Load() }()
	rep.BoundBytes = restartBound(rep)
	if err != nil {
		return err
	}
	rep.BoundBytes += r.gapSearch // the first open of a copy reads its newest files whole
	if r.gap != nil {
		if err := s.eraseGap(r.gap); err != nil {
			return err
		}
	}
	if r.last == nil {
		return s.startNew(r, rep)
	}
	if r.torn && r.copied && s.salvaged == 0 {
		// The next Open does not treat this as a copy, and would take a small hole for damage.
		if err := s.eraseTear(r, r.segs[r.end.seg()]); err != nil {
			return err
		}
	}
	if r.check && s.salvaged == 0 {
		if err := s.options.FS.Remove(filepath.Join(s.dir, checkName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	s.storeID = r.last.head.storeID
	for _, n := range r.numbers {
		// The next segment stays, regardless of its contents (SU3).
		if sg := r.segs[n]; s.salvaged != 0 {
			break // keep the evidence of the losses until the next commit
		} else if n > r.end.seg() && (sg == nil || sg.reason != "" || n > r.end.seg()+1) ||
			r.root != nil && n < r.root.floor {
			rep.Removed = append(rep.Removed, segmentPath(s.dir, n))
		}
	}
	// After a clean Close, only the root may be unsynced. The first sync of this process will make
	// it durable.
	later := r.clean && !r.copied && len(rep.Removed) == 0 && !r.blankSuccessor().rebuilt() && s.rewriteCloseRoot(r)
	if !later {
		if err := s.syncRecovered(r); err != nil {
			return err
		}
	}
	// Remove the highest number first, so that a crash leaves no gap in the numbers.
	for i := len(rep.Removed) - 1; i >= 0; i-- {
		err := s.options.FS.Remove(rep.Removed[i])
		n, _ := parseSegmentName(filepath.Base(rep.Removed[i]))
		if errors.Is(err, vfs.ErrInUse) && r.root != nil && n < r.root.floor {
			rep.Removed = slices.Delete(rep.Removed, i, i+1) // obsolete; the next Open removes it
		} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if len(rep.Removed) > 0 {
		if err := s.options.FS.SyncDir(s.dir); err != nil {
			return err
		}
	}
	s.applied, s.durable, s.resumedAt = r.end, r.end, r.end
	rep.End = Location{Segment: r.end.seg(), Offset: r.end.off()}
	if s.salvaged != 0 { // a salvage ends with a frame, but Durable counts the padding behind it
		rep.End.Offset = alignUp(rep.End.Offset, int64(r.last.head.block))
	}
	if r.clean {
		s.snapshot.covered = r.end
	}
	if later {
		s.durable = r.root.at // equals the root's claim
	}
	if r.root != nil {
		s.snapshot.last, s.snapshot.number = *r.root, r.root.number
		s.snapshot.last.pieces = nil
		s.snapshot.synced = s.snapshot.last
		if c := s.index.cold.Load(); c != nil {
			c.failed = s.coldFailed
			c.loaded = s.snapshot.initFromChain
		} else {
			s.snapshot.initFromChain(r.chain)
		}
	}
	s.sinceRecords = rep.ReplayedRecords
	s.expiry.undated = rep.ReplayedRecords > 0
	s.contents.begin(r.end)
	return s.resume(r)
}

// restartBound returns the maximum number of bytes that a restart may read. It covers the forward
// scan, the backward search for the root, and the second reading of unsynced data. An added
// constant covers headers, probes, the root, and the tails of the last two files.
func restartBound(rep *RecoveryReport) int64 { return 3*rep.ReplayedBytes + 2*zeroWindow + 4<<20 }

// coldFailed stops the store, so that an unreadable stream is not mistaken for an absent one. With
// Options.Salvage it also creates an empty marker file. The marker makes the next Open load the
// whole snapshot immediately, and discard the snapshot if it is damaged. Nothing else depends on
// the marker.
func (s *Store) coldFailed(err error) {
	if s.options.Salvage {
		if f, ferr := s.options.FS.Create(filepath.Join(s.dir, checkName), 0); ferr == nil {
			f.Close()
			_ = s.options.FS.SyncDir(s.dir)
		}
	}
	s.mu.Lock()
	s.latch(err)
	s.mu.Unlock()
}

// initFromChain initializes the size counters from the chain of snapshots that recovery found.
func (n *snapState) initFromChain(chain []*rootInfo) {
	n.deltas = len(chain) - 1
	for _, root := range chain {
		if root.base {
			n.baseBytes = root.bytes
		} else {
			n.deltaBytes += root.bytes
		}
	}
}

// resume continues in the last segment, or in the next one after a tear. A store on a full disk
// still opens, even if it cannot create that segment.
func (s *Store) resume(r *recovery) error {
	last, err := r.segment(r.end.seg())
	if err != nil {
		return err
	}
	block := int64(last.head.block)
	run := vfs.Flag(0)
	if s.options.Mode == Direct {
		run = vfs.DSync
		if block > 1 {
			run |= vfs.Direct
		}
	}
	w := &writeSegment{head: last.head, path: last.path, openFlags: run, size: last.head.room()}
	w.head.number = max(w.head.number, r.top)
	if err := s.openSegment(w); err != nil {
		return err
	}
	s.active, s.nextOffset, s.successorNamed = w, alignUp(r.end.off(), block), r.nextIn == last.number
	if f := s.index.files.get(last.number); f != nil {
		s.index.files.mu.Lock()
		s.index.files.setHeader(f, &last.head)
		s.index.files.mu.Unlock()
	}
	switch {
	case s.options.Mode != Direct || s.direct.is(directNo):
	case block > 1:
		s.direct.set(directYes, "")
	default: // the next segment tries it again
		s.direct.set(directUnknown, fmt.Sprintf("%s was made without direct I/O", last.path))
	}
	next := r.segs[last.number+1]
	erasable := r.torn && s.salvaged == 0 && (next == nil || next.reason != "")
	unprotected, err := s.lacksChecksums(last.path)
	if err != nil {
		return err
	}
	cut := r.torn && !erasable || (s.options.Mode == Direct) != (last.head.flags&flagZeroed != 0) ||
		int64(w.file.BlockSize()) > block || s.nextOffset > w.size || unprotected
	if cut {
		s.cutEnd, s.nextOffset = r.end, w.size
	}
	if err := s.adoptSpare(r); err != nil {
		return err
	}
	if unprotected {
		return s.prepareToLeave()
	}
	if !cut && (erasable || block > 1 && s.sectorOf(w.file, int64(w.head.size)) > block) {
		if cut = s.leaveActive(r.end); !cut && erasable && s.err == nil {
			return s.eraseTear(r, last)
		}
	}
	if from, ok := r.unchecked[last.number]; ok && !cut {
		// Let commits use only the checked part of the file until the tail scan finds that the rest
		// is empty.
		w.size, w.sizeLimited = from&^(block-1), true
		s.checks = slices.Insert(s.checks, 0, zeroCheck{w, from})
	}
	return s.err
}

// leaveActive ends the active segment, which is torn or has blocks smaller than the disk's physical
// sectors. If the disk has no space for another one, the store stays in it, and leaveActive returns
// false. Otherwise the store could not even record the trims that free space.
func (s *Store) leaveActive(end pos) bool {
	offset := s.nextOffset
	s.cutEnd, s.nextOffset = end, s.active.size
	if s.ensureSpare(); s.spare == nil && !s.adoptingSpare {
		s.cutEnd, s.nextOffset = 0, offset
	}
	return s.cutEnd != 0
}

// adoptSpare takes over a preallocated segment that was not used yet, so that a crash loop does not
// leak files (LC23). A file that does not suit the options or the disk is rebuilt in place later.
func (s *Store) adoptSpare(r *recovery) error {
	n := s.active.head.number + 1
	sp := r.segs[n]
	if s.salvaged != 0 || !r.exists(n) || sp == nil || !sp.blank {
		return nil
	}
	if lacks, err := s.lacksChecksums(sp.path); lacks || err != nil {
		return err
	}
	size, block := int64(sp.head.size), int64(sp.head.block)
	if sp.head.version != formatVersion || sp.head.storeID != s.storeID ||
		(sp.head.flags&flagZeroed != 0) != (s.options.Mode == Direct) ||
		size < s.options.MinSegmentBytes&^(block-1) || size > s.options.SegmentBytes {
		return nil
	}
	w := &writeSegment{head: sp.head, path: sp.path, size: sp.head.room()}
	if s.options.Mode == Direct {
		if w.openFlags = vfs.DSync; !s.direct.is(directNo) {
			w.openFlags |= vfs.Direct
		}
		if ok, err := s.suitsDisk(w); !ok {
			return err
		}
	}
	from, unchecked := r.unchecked[n]
	if !unchecked {
		from = size
	}
	// The previous process may have stopped before the file was durable, unless it said otherwise.
	w.unsettled = r.nextIn != n-1
	if s.options.Inline {
		ok, err := s.settleSpare(w)
		if ok {
			s.spare = w
		}
		return err
	}
	if unchecked || w.unsettled {
		s.creatingSpare, s.adoptingSpare = true, true // a write that needs the spare waits for the tail scan
		s.checks = append(s.checks, zeroCheck{w, from})
		return nil
	}
	s.spare = w
	return nil
}

// suitsDisk reports whether a segment for Direct mode has the blocks that its disk needs. The
// directory may come from another disk.
func (s *Store) suitsDisk(w *writeSegment) (bool, error) {
	opened := *w
	if err := s.openSegment(&opened); err != nil {
		return false, err
	}
	block := int64(w.head.block)
	suits := block == 1
	if !s.direct.is(directNo) {
		suits = block >= s.sectorOf(opened.file, int64(w.head.size))
	}
	return suits, opened.file.Close()
}

// startNew begins a store in a directory without any segment in use.
func (s *Store) startNew(r *recovery, rep *RecoveryReport) error {
	rep.Created = true
	for i := len(r.numbers) - 1; i >= 0 && r.numbers[i] > 1; i-- {
		path := segmentPath(s.dir, r.numbers[i])
		if err := s.options.FS.Remove(path); err != nil {
			return err
		}
		rep.Removed = append(rep.Removed, path)
	}
	if len(rep.Removed) > 0 {
		// Sync before segment 1 is recreated. If a later segment existed without segment 1, it
		// would look as if data had been lost.
		if err := s.options.FS.SyncDir(s.dir); err != nil {
			return err
		}
	}
	s.options.Random(s.storeID[:])
	w, err := s.createSegment(1, s.nextSize())
	if err != nil {
		if isNoSpace(err) {
			err = fmt.Errorf("%w: %w", ErrNoSpace, err)
		}
		return fmt.Errorf("lst: create store in %s: %w", filepath.Clean(s.dir), err)
	}
	if err := s.openSegment(w); err != nil {
		return err
	}
	s.active, s.nextOffset, s.needsLink = w, int64(w.head.dataStart), true
	s.applied = mkpos(1, s.nextOffset)
	s.durable = s.applied
	s.contents.begin(s.applied)
	s.index.files.add(1, &w.head)
	return nil
}
