package lst

// everythingLost marks segments that do not continue any older one.
const everythingLost = ^uint32(0)

// salvage opens what remains of a damaged store.
func (s *Store) salvage(count *countFS, rep *RecoveryReport) (*recovery, error) {
	*rep = RecoveryReport{}
	v := &salvage{recovery: &recovery{fs: count, dir: s.dir, report: rep}}
	if err := v.run(s.newIndex); err != nil {
		return nil, err
	}
	rep.Reads, rep.BytesRead = int(count.calls.Load()), count.bytes.Load()
	rep.Segments, rep.Losses = len(*v.index.files.list.Load()), joinLosses(v.losses)
	s.index, v.claimed = v.index, min(v.claim, v.end)
	for _, n := range v.holes {
		if !v.exists(n) {
			s.holes = append(s.holes, n)
		}
	}
	s.salvaged = everythingLost
	if v.last != nil {
		s.salvaged, s.lostNext = v.top, v.lostNext
		s.salvagePending.Store(true)
	}
	return v.recovery, nil
}

// markSalvaged marks the header of a segment that is created before the first commit.
func (s *Store) markSalvaged(h *segHeader) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h.salvaged = s.salvaged; h.salvaged != 0 && s.lostNext {
		h.flags |= flagLost
	}
}

// snapshotSalvaged writes the snapshot at which later restarts begin (SV3). It does so only once.
func (s *Store) snapshotSalvaged() error {
	if !s.salvagePending.Load() {
		return nil
	}
	s.salvageMu.Lock()
	defer s.salvageMu.Unlock()
	if !s.salvagePending.Load() {
		return nil
	}
	// First write a frame to the new segment. The snapshot then begins after it, and no restart has
	// to read the preceding, damaged segment.
	s.mu.Lock()
	s.snapshot.wantBase = true
	err := s.makeRoom(0, roomFree)
	if err == nil {
		err = s.emptyFrame(s.stamp())
	}
	s.mu.Unlock()
	if err != nil {
		return err
	}
	if err := s.Sync(); err != nil {
		return err
	}
	if err := s.snapshotNow(0, roomFree); err != nil {
		return err
	}
	s.salvagePending.Store(false)
	return nil
}

// fillHoles replaces missing files with empty ones after the first commit that follows a salvage.
// From then on, a missing file is a new loss.
func (s *Store) fillHoles() {
	s.mu.Lock()
	holes, floor := s.holes, s.snapshot.synced.floor
	s.mu.Unlock()
	for _, n := range holes {
		if n < floor {
			continue // not needed any more
		}
		if _, err := s.createSegment(n, minSegmentBytes); err != nil {
			return // try again next time
		}
	}
	s.mu.Lock()
	s.holes = nil
	s.mu.Unlock()
}
