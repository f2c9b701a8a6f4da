package lst

import "fmt"

// Retention follows these rules:
//
//   - Data is removed from the start of a stream (RT1). Expiring a segment trims each stream past
//     its last record in that segment. Finding those records requires only the index. Expiry by
//     age stops at a stream's first younger record, such as a replacement or a filled hole.
//   - The segment is dropped once a synced snapshot no longer needs it (reclaim.go) (RT2). That
//     snapshot carries the state of idle streams and the key-value pairs forward.
//   - A segment that is still needed is never dropped (RT3). If necessary, the store stays above
//     its budget and reports RetentionHeld.
//   - A segment is as old as its youngest record (RT4). Ages use the monotonic clock where it is
//     available. For the records of earlier processes, the store uses a time on disk that is known
//     to be later than their commit, but at most the time of Open.
//   - A trim point that was computed without the lock is checked again at its commit, against the
//     index and the writes in flight (RT5). Otherwise it could remove a record that was committed
//     in between.

// RetentionState indicates whether the store is short of space.
type RetentionState uint8

const (
	// RetentionOK means that the next segment exists, is being created, or is not needed yet.
	RetentionOK RetentionState = iota
	// RetentionReclaiming means that segments are being dropped.
	RetentionReclaiming
	// RetentionHeld means that the budget or the disk is full and the oldest segment is still
	// needed. Commits still fit into the active segment.
	RetentionHeld
	// RetentionReserveOnly means that batches with records fail with ErrNoSpace. Trims, deletes and
	// puts can still use the reserve.
	RetentionReserveOnly
)

// String returns the name of the state.
func (r RetentionState) String() string {
	return [...]string{"ok", "reclaiming", "held", "reserve only"}[r]
}

// RetentionStatus is the result of Store.Retention.
type RetentionStatus struct {
	State       RetentionState
	Reason      string // why no space can be freed or added; empty for RetentionOK
	UsedBytes   int64  // total size of the segment files
	BudgetBytes int64  // 0 means no budget
	Oldest      uint32 // number of the oldest segment
	OldestLive  int64  // untrimmed records in the oldest segment
	PinnedBytes int64  // size of unlinked segments that readers still have open
	Expired     uint64 // segments whose records retention has trimmed
	Dropped     uint64 // segments unlinked
}

// Retention reports whether the store is within its budget and, if not, why it cannot free space.
func (s *Store) Retention() RetentionStatus {
	pinned := s.index.files.pinned()
	s.mu.Lock()
	defer s.mu.Unlock()
	list := *s.index.files.list.Load()
	st := RetentionStatus{
		UsedBytes: s.index.files.totalBytes.Load(), BudgetBytes: s.options.DiskBudgetBytes, PinnedBytes: pinned,
		Expired: s.expiry.segments, Dropped: s.dropped,
	}
	if s.spare != nil {
		st.UsedBytes += int64(s.spare.head.size)
	}
	if len(list) == 0 {
		return st
	}
	st.Oldest = list[0].number
	if v := s.index.live[st.Oldest]; v != nil {
		st.OldestLive = v.records
	}
	switch {
	case s.reclaiming:
		st.State, st.Reason = RetentionReclaiming, "segments are being dropped"
	case s.spare != nil || s.spareErr == nil:
	case s.reserve()+linkRoom+int64(s.active.head.block) > s.room():
		st.State, st.Reason = RetentionReserveOnly, s.spareErr.Error()
	default:
		st.State = RetentionHeld
	}
	if st.State == RetentionHeld || st.State == RetentionReserveOnly {
		st.Reason = fmt.Sprintf("%v; %s", s.spareErr, s.holdReason(st))
	}
	return st
}

// holdReason explains why the oldest segment has not been dropped. Caller holds mu.
func (s *Store) holdReason(st RetentionStatus) string {
	name := segmentName(st.Oldest)
	switch {
	case s.index.cold.Load() != nil:
		return "the index is still being read after the restart"
	case st.OldestLive > 0:
		return fmt.Sprintf("%s holds %d records that are not trimmed", name, st.OldestLive)
	case st.Oldest >= s.lowestLive():
		return fmt.Sprintf("%s is being written", name)
	case st.Oldest >= s.lowestHeld():
		var n Stats
		s.addHoldStats(&n)
		return fmt.Sprintf("%s is held by %d open frozen views, which must be closed, and %d backups",
			name, n.FrozenViews, n.Backups)
	case s.snapshot.synced.floor <= st.Oldest:
		return fmt.Sprintf("%s holds index data that the next durable snapshot carries forward", name)
	}
	return fmt.Sprintf("%s can be dropped: call Reclaim", name)
}

// writeOut performs an internal prepared write and waits until it is complete.
func (s *Store) writeOut(p *pending) error {
	s.mu.Lock()
	w := Write{Ticket: p.ticket, File: s.writeTo(p), Offset: p.off, Buffer: p.buf, p: p}
	s.mu.Unlock()
	werr := error(nil)
	if len(w.Buffer) > 0 {
		werr = w.Execute()
	}
	s.mu.Lock()
	s.finish(p, werr)
	err := s.waitCompleted(w.Ticket)
	s.cond.Broadcast()
	s.mu.Unlock()
	return err
}

// canDrop reports whether the next segment exceeds the disk budget and the oldest segments may be
// dropped to make space. Caller holds mu.
func (s *Store) canDrop() bool {
	return s.spare == nil && s.overBudget(s.nextSize(), roomRecords) != nil && (s.reclaimable() || s.options.DropOldest)
}

// dropForCommit reclaims space for a commit that found none, and reports whether segments were
// dropped. An earlier reclaim may have freed too little, because the size of the next segment has
// grown since. In Inline mode, it reclaims only if that is needed to meet the disk budget. Caller
// holds mu, which is released during the reclaim.
func (s *Store) dropForCommit() bool {
	if !s.canDrop() && (s.options.Inline || s.spare != nil || !s.reclaimable()) {
		return false
	}
	for _, p := range s.inflight {
		if p.owned {
			// Reclaim would wait for the write in flight, whose owner is waiting for this call.
			// Leave the work to Complete.
			s.wantSpare = true
			return false
		}
	}
	before := s.dropped
	s.mu.Unlock()
	_, _ = s.Reclaim() // errors are latched; the caller reports a lack of space
	s.mu.Lock()
	return s.dropped != before
}
