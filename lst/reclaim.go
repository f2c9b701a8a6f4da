package lst

import (
	"errors"
	"fmt"
	"io/fs"
	"runtime"
	"time"

	"github.com/btrlog/btrlog/lst/vfs"
)

// Dropping a segment has three steps (T6):
//
//  1. Write a snapshot that does not depend on the segment. Otherwise the only complete index could
//     be in the dropped file.
//  2. Sync that snapshot. Otherwise a power failure could leave only the older snapshot, whose
//     segments are gone.
//  3. Unlink the files, oldest first. A gap in the middle would look like damage.
//
// Step 1 also carries the segment's remaining state forward, because a base snapshot contains every
// key-value pair and the state of every stream (T3). Its size depends on the number of streams and
// keys, not on the number of dropped records.

// reclaimable reports whether the oldest segment holds no live record. Caller holds mu.
func (s *Store) reclaimable() bool {
	list := *s.index.files.list.Load()
	return len(list) > 0 && list[0].number < s.lowestNeeded()
}

const (
	deadSegments = 2 // an automatic reclaim must free at least this many segments
	deadForBase  = 2 // and at least this multiple of the size of a base snapshot
)

// worthReclaiming reports whether enough of the oldest segments are dead for an automatic reclaim.
// The required snapshot must be at most half as large as the freed space.
func (s *Store) worthReclaiming() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.mayReclaim() {
		return false
	}
	n, bytes := s.index.files.below(s.lowestNeeded())
	return n >= deadSegments && bytes >= deadForBase*s.stateBytes()
}

// mayReclaim reports whether the store may drop segments without being asked. Caller holds mu.
func (s *Store) mayReclaim() bool {
	return !s.options.Inline && s.err == nil && !s.closed && s.index.cold.Load() == nil && s.salvaged == 0
}

// shrinkIdle frees space in an idle store. It is called periodically. Overwritten values are dead,
// but they remain in the active segment and in the segments since the last snapshot. The store
// therefore starts a new segment, writes a snapshot there, and drops the others. It does so only if
// this frees more space than the snapshot takes. It therefore does not repeat these steps until
// there has been another write.
func (s *Store) shrinkIdle() {
	s.mu.Lock()
	quiet := s.quietAt == s.ticket && len(s.inflight) == 0
	s.quietAt = s.ticket
	if !quiet || !s.options.grows() || !s.mayReclaim() || s.spare == nil {
		s.mu.Unlock()
		return
	}
	low, active := s.lowestNeeded(), s.active.head.number
	_, gain := s.index.files.below(low)
	live := s.index.live[active]
	roll := low == active && (live == nil || live.records == 0)
	if roll {
		gain = s.index.files.totalBytes.Load() + int64(s.spare.head.size) - 2*s.nextSize()
	}
	if gain < max(s.stateBytes(), s.options.MinSegmentBytes) {
		s.mu.Unlock()
		return
	}
	if roll {
		if s.beginNext() != nil {
			s.mu.Unlock()
			return // the error is latched, and the next commit returns it
		}
	}
	s.mu.Unlock()
	_, _ = s.Reclaim() // the next commit reports any error
	s.mu.Lock()
	s.quietAt = s.ticket // these writes do not count as activity
	s.mu.Unlock()
}

// beginNext makes the spare segment the active one and writes its first frame. Caller holds mu,
// which is released meanwhile.
func (s *Store) beginNext() error {
	active := s.active
	for again := true; again; {
		if s.active != active || s.spare == nil {
			return nil // a commit was faster
		}
		var err error
		if again, err = s.beforeRoll(); err != nil {
			return err
		}
	}
	if err := s.roll(); err != nil {
		return err
	}
	return s.emptyFrame(s.stamp())
}

// Reclaim drops the oldest segments that have no live record, and returns how many it dropped. It
// first trims the records that have expired under Options.DropOldest or Options.RetainAge. It
// writes a snapshot if necessary. Commits can continue during the call.
//
// Except in Inline mode, the store reclaims automatically when a few segments can be dropped or
// when the store has been idle for a while. Call Reclaim to free the space immediately. Segments
// are dropped oldest first, so one live record pins its segment and all later ones.
func (s *Store) Reclaim() (int, error) {
	s.reclaimMu.Lock()
	defer s.reclaimMu.Unlock()
	return s.reclaim()
}

// reclaim implements Reclaim. Caller holds reclaimMu.
func (s *Store) reclaim() (int, error) {
	if err := s.usable(); err != nil {
		return 0, err
	}
	if err := s.loadRest(); err != nil {
		return 0, err
	}
	if err := s.retain(); err != nil {
		return 0, err
	}
	s.mu.Lock()
	if s.salvaged != 0 || !s.reclaimable() {
		s.mu.Unlock()
		return 0, nil
	}
	floor := s.lowestNeeded()
	if s.snapshot.synced.floor < floor {
		s.snapshot.abandon(floor)
		// A base is needed only if the segments to drop contain pieces of older snapshots.
		if s.snapshot.running || s.snapshot.last.oldest < floor {
			s.snapshot.wantBase = true
		}
		s.mu.Unlock()
		if err := s.snapshotNow(floor, roomFree); err != nil {
			return 0, err
		}
		s.mu.Lock()
	}
	keep, open := s.snapshot.synced.floor, s.rootUnsynced()
	s.mu.Unlock()
	if open {
		if err := s.Sync(); err != nil {
			return 0, err
		}
	}
	return s.dropBelow(keep)
}

// Snapshot writes a snapshot now and makes it durable. On a full disk, it returns ErrNoSpace
// instead of using the space that Reclaim needs.
func (s *Store) Snapshot() error {
	s.reclaimMu.Lock()
	defer s.reclaimMu.Unlock()
	if err := s.usable(); err != nil {
		return err
	}
	if err := s.loadRest(); err != nil {
		return err
	}
	return s.snapshotNow(0, roomIndex)
}

// carriedBy is a commit rate. If this many commits happen during one pause of snapshotNow, it lets
// the commits encode the snapshot. If it encoded entries too, it would only make the commits wait
// for the lock.
const carriedBy = 16

// snapshotNow completes snapshots until there is a durable snapshot that needs no segment below the
// given floor. This can take two snapshots, because the running one may have started too early.
// snapshotNow gives up after three snapshots. class is roomFree if the store cannot continue
// without the snapshot.
func (s *Store) snapshotNow(floor uint32, class roomClass) error {
	frees := 0
	if class == roomFree {
		frees = 1
	}
	s.mu.Lock()
	s.snapshot.drivers++
	s.snapshot.frees += frees
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		s.snapshot.drivers--
		s.snapshot.frees -= frees
		s.mu.Unlock()
	}()
	for round := 0; round < 3; round++ {
		s.mu.Lock()
		before := s.snapshot.taken
		s.mu.Unlock()
		for {
			s.mu.Lock()
			if s.snapshot.taken > before {
				s.mu.Unlock()
				break
			}
			if !s.snapshot.running && !s.snapshot.rootInFlight() {
				s.snapBegin()
			}
			ticket := s.ticket
			s.mu.Unlock()
			s.pace()
			s.mu.Lock()
			carried := s.ticket-ticket >= carriedBy && s.snapLag(s.snapshot.part()) <= 0 || s.snapshot.taken > before
			s.mu.Unlock()
			if !carried {
				if err := s.indexWrite(); err != nil {
					return err
				}
			}
		}
		if err := s.Sync(); err != nil {
			return err
		}
		s.mu.Lock()
		enough := s.snapshot.synced.floor >= floor && s.snapshot.synced.number >= s.snapshot.last.number
		if !enough && s.snapshot.last.oldest < floor {
			s.snapshot.wantBase = true
		}
		s.mu.Unlock()
		if enough {
			return nil
		}
	}
	return nil
}

// indexWrite writes the pending index frames without a batch.
func (s *Store) indexWrite() error {
	s.mu.Lock()
	for !s.encodeStep() {
		s.mu.Unlock()
		if !s.options.Inline {
			runtime.Gosched() // commits wait for a few entries, not for a piece
		}
		s.mu.Lock()
	}
	if s.options.Inline && len(s.inflight) > 0 {
		s.mu.Unlock()
		return fmt.Errorf("%w: snapshot or reclaim while prepared writes are in flight in Inline mode", ErrInvalid)
	}
	// This is the least space in which the piece or the root can be written.
	least, class := s.leastIndexRoom(), roomIndex
	if s.snapshot.frees > 0 {
		class = roomFree
	}
	if s.indexFrameLimit(class == roomFree)+int64(s.active.head.block) < least {
		if s.tooLarge(least) {
			s.mu.Unlock()
			return fmt.Errorf("%w: the snapshot's root needs %d bytes, segments have %d: use larger segments",
				ErrTooLarge, s.snapshot.rootDue, s.options.SegmentBytes)
		}
		if err := s.makeRoom(least, class); err != nil {
			s.mu.Unlock()
			return err
		}
	}
	p, err := s.prepare(nil, s.writeThrough(true))
	if err != nil {
		s.mu.Unlock()
		return err
	}
	s.mu.Unlock()
	err = s.writeOut(p)
	if err == nil {
		s.housekeepSpare()
	}
	return err
}

// housekeepSpare replaces a spare that an index write has used up.
func (s *Store) housekeepSpare() {
	s.mu.Lock()
	want := s.wantSpare
	s.wantSpare = false
	s.mu.Unlock()
	switch {
	case want && s.options.Inline:
		s.ensureSpare()
	case want:
		s.wakeBackground()
	}
}

// dropBelow unlinks the segments numbered below keep. It stops at the first segment that is held.
func (s *Store) dropBelow(keep uint32) (int, error) {
	s.mu.Lock()
	keep = min(keep, s.lowestHeld()) // any new hold starts at or above keep
	s.mu.Unlock()
	n, until := 0, time.Now().Add(gradualFor)
	for {
		list := *s.index.files.list.Load()
		if len(list) == 0 || list[0].number >= keep {
			break
		}
		f := list[0]
		// Remove the file from the list first, so that no new reader opens it. Readers that have it
		// open can finish.
		s.index.files.drop(f.number)
		err := s.removeSegment(f.path, until)
		if errors.Is(err, vfs.ErrInUse) {
			// Another program is copying the file. A later call drops this file and the following
			// ones.
			s.index.files.add(f.number, f.header.Load())
			break
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			s.mu.Lock()
			s.latch(err)
			s.mu.Unlock()
			return n, fmt.Errorf("lst: drop %s: %w", f.path, err)
		}
		n++
		s.mu.Lock()
		s.dropped++
		s.index.liveDrop(f.number)
		delete(s.expiry.lastRecord, f.number)
		s.mu.Unlock()
	}
	if n > 0 {
		if err := s.options.FS.SyncDir(s.dir); err != nil {
			s.mu.Lock()
			s.latch(err)
			s.mu.Unlock()
			return n, err
		}
		if !s.options.Inline {
			s.wakeBackground()
		} else {
			s.ensureSpare()
		}
	}
	return n, nil
}

// gradualFor limits how long one reclaim frees files gradually, because syncs and the creation of
// the next segment may be waiting for it. It frees any further files at once.
const gradualFor = time.Second

// removeSegment removes a segment's file. Until the given time, it leaves half of the device's time
// to commits, unless someone needs the space.
func (s *Store) removeSegment(path string, until time.Time) error {
	leisurely := func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.urgent == 0 && s.spareErr == nil && !s.closed && time.Now().Before(until)
	}
	r, ok := s.options.FS.(vfs.GradualRemover)
	if !ok || s.options.Inline || !leisurely() {
		return s.options.FS.Remove(path)
	}
	return r.RemoveGradually(path, func(busy time.Duration) bool {
		s.throttle(min(busy, maxPause))
		return leisurely()
	})
}
