package lst

import (
	"errors"
	"time"
)

// Clean shutdown.
//
// Close writes a snapshot after the last batch, so that the next Open has nothing to replay. Only
// the root frame of that snapshot shows that the store was closed. There is no separate file or
// flag that a crash could leave inconsistent.
//
//   - The root is the first frame of its write, and all earlier data is durable by then (CL1). The
//     root's claim (the position up to which the store is durable) is therefore its own position,
//     and a restart has no earlier frame to verify.
//   - No batch, in flight or complete, lies between the start of the snapshot and the root (CL2).
//     The replay position is therefore also the root's position. The records of such a batch would
//     be on disk but missing from the index.
//   - A later process writes after the root (CL3). Recovery starts its scan there and finds that
//     data.
//
// After a crash before the root is written, recovery uses the previous snapshot and replays the
// batches since then.

const (
	// smallBase is the size of the largest base snapshot that Close writes. A larger base is left
	// to the next process, because the duration of Close must not grow with the store.
	smallBase = 1 << 20
	// fewDeltas is the number of deltas after which Close writes a small base. The first read after
	// a restart has to search every delta.
	fewDeltas = 8
)

// closeLimit limits the time that Close spends on its snapshot. Tests change it.
var closeLimit = time.Second

// baseCanWait reports whether Close leaves a base snapshot to the next process although one is due.
// Caller holds mu.
func (n *snapState) baseCanWait() bool {
	return n.closing && n.last.at != 0 && !n.wantBase && n.baseBytes > smallBase && n.deltas < baseAtMostEvery
}

// baseNow reports whether Close should write a base snapshot although none is due. Caller holds mu.
func (n *snapState) baseNow() bool {
	return n.closing && n.deltas >= fewDeltas && n.baseBytes <= smallBase
}

// replayFrom returns the replay position for a root that becomes the next frame of p. ok is false
// if the root has to wait for the next write (CL1). Caller holds mu.
func (s *Store) replayFrom(p *pending) (at pos, ok bool) {
	n := &s.snapshot
	if !n.alone || s.sinceBytes > 0 {
		return n.replay, true
	}
	return p.pos(), len(p.buf) == 0 && s.durable == p.pos()
}

// writeCloseSnapshot writes the snapshot that makes the next Open fast. All batches are already
// durable, so running out of time or space is not an error.
func (s *Store) writeCloseSnapshot() error {
	begin := time.Now() // the real clock; simulations ignore the limit
	s.mu.Lock()
	needless := s.skipCloseSnapshot()
	s.mu.Unlock()
	if needless {
		return nil
	}
	if c := s.index.cold.Load(); c != nil {
		defer time.AfterFunc(closeLimit, func() { c.canceled.Store(true) }).Stop()
	}
	s.mu.Lock()
	s.urgent++ // a running reclaim must not pause
	s.mu.Unlock()
	s.reclaimMu.Lock()
	defer s.reclaimMu.Unlock()
	s.mu.Lock()
	s.urgent--
	s.mu.Unlock()
	if err := s.loadRest(); err != nil {
		return s.Err()
	}
	s.mu.Lock()
	s.snapshot.closing = true
	s.snapshot.drivers++
	last := s.snapshot.taken + 2 // the first may have begun before the last batch
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		s.snapshot.closing = false
		s.snapshot.drivers--
		s.mu.Unlock()
	}()
	for s.options.Inline || time.Since(begin) < closeLimit {
		s.mu.Lock()
		if s.skipCloseSnapshot() || s.snapshot.taken >= last || s.err != nil {
			s.mu.Unlock()
			break
		}
		if !s.snapshot.running && !s.snapshot.rootInFlight() {
			s.snapBegin()
			s.snapshot.alone = true // skipCloseSnapshot saw no write in flight under this lock
		}
		due := s.snapshot.rootDue > 0
		s.mu.Unlock()
		if due {
			if err := s.Sync(); err != nil { // before the root: CL1
				return err
			}
		}
		if err := s.indexWrite(); err != nil {
			if errors.Is(err, ErrNoSpace) || errors.Is(err, ErrTooLarge) || errors.Is(err, ErrInvalid) {
				break
			}
			return err
		}
	}
	return s.Sync()
}

// rootUnsynced reports whether the snapshot found by the restart may not be durable yet. The
// previous process may have been killed during Close, before its last sync. The first sync of this
// process makes the snapshot durable. Until then, no segment may name it and no segment may be
// dropped, because a power failure would make the previous snapshot necessary again.
// Caller holds mu.
func (s *Store) rootUnsynced() bool {
	return s.snapshot.synced.at != 0 && s.durable <= s.snapshot.synced.at
}

// skipCloseSnapshot reports whether Close should write no further snapshot. This is the case if the
// next Open has nothing to replay, or if it must report the same losses or torn tail as the last
// Open. It is also the case if the caller has wrongly left a write in flight. Caller holds mu.
func (s *Store) skipCloseSnapshot() bool {
	unused := s.ticket == 0 && s.resumedAt == 0
	return s.applied == s.snapshot.covered || unused || len(s.inflight) > 0 ||
		s.salvaged != 0 || s.cutEnd != 0 || s.salvagePending.Load()
}
