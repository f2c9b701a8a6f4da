package lst

import (
	"errors"
	"time"
)

// nowMS returns the current time for computing ages. It uses the monotonic clock, so setting the
// wall clock while the process runs has no effect (RT4).
func (s *Store) nowMS() int64 {
	return s.startWall.UnixMilli() + s.options.Now().Sub(s.startWall).Milliseconds()
}

// retainAge applies RetainAge once. The caller holds reclaimMu.
func (s *Store) retainAge() error {
	to, err := s.agedTo()
	if err != nil {
		return err
	}
	s.mu.Lock()
	done := s.expiry.aged
	undated := s.expiry.undated && s.snapshot.taken == 0 && len(s.inflight) == 0
	s.mu.Unlock()
	if to > done {
		if err := s.expire(cutoff{to, expiredOnly}); err != nil {
			return err
		}
		s.mu.Lock()
		s.expiry.aged = to
		s.mu.Unlock()
	}
	if undated {
		// Without a time on disk, the replayed records would be new again after every crash.
		if err := s.snapshotNow(0, roomIndex); !errors.Is(err, ErrNoSpace) {
			return err
		}
	}
	return nil
}

// agedTo returns the position before which all records have reached RetainAge, or 0. It stops at
// the first young segment, so a clock that was set back makes no segment older than its
// predecessors.
func (s *Store) agedTo() (to pos, err error) {
	due := s.nowMS() - s.options.RetainAge.Milliseconds()
	s.mu.Lock()
	indexed := s.applied // once: a later write can add records to a segment that was found empty
	s.mu.Unlock()
	for _, f := range *s.index.files.list.Load() {
		s.mu.Lock()
		last, known := s.expiry.lastRecord[f.number]
		live := s.index.live[f.number]
		empty := live == nil || live.records == 0
		s.mu.Unlock()
		if !known && !empty {
			if last, err = s.lastRecordBeforeOpen(f, due); err != nil {
				return 0, err
			}
		}
		if !empty && last > due {
			break
		}
		to = min(mkpos(f.number+1, 0), indexed)
	}
	return to, nil
}

// lastRecordBeforeOpen dates a segment to which this process has added no record. If the result is
// at most due, all records of the segment were committed by then.
func (s *Store) lastRecordBeforeOpen(f *segFile, due int64) (int64, error) {
	opened := s.startWall.UnixMilli()
	if opened <= due {
		return opened, nil
	}
	// A file is created once the one before it is in use. So a segment was finished when the
	// second one after it was created. The maximum guards against a clock that was set back.
	last := int64(0)
	for n := f.number; n <= f.number+2; n++ {
		next := s.index.files.get(n)
		if next == nil || n > s.resumedAt.seg() {
			return s.dateByRoots(f.number, last)
		}
		h, err := s.index.files.head(next)
		if err != nil {
			return opened, nil // damaged, which a read will report
		}
		if last = max(last, h.createdMS); last > due && n == f.number {
			break // even the file is young
		}
	}
	return last, nil
}

// dateByRoots reads one of the last two segments of the previous process, and dates it by the first
// snapshot that began after its last record. The result is not below atLeast.
func (s *Store) dateByRoots(number uint32, atLeast int64) (int64, error) {
	opened := s.startWall.UnixMilli()
	date := opened
	record := pos(0) // record is the position of the last batch with records
	r := rereader(s.options.FS, s.dir)
	whole, err := r.walkRange(mkpos(number, 0), s.resumedAt, func(h frameHead, body []byte, at pos) error {
		switch {
		case h.kind == kindBatch && at.seg() == number:
			return decodeOps(body, func(op *batchOp) error {
				if op.isRecord() {
					date = opened
					record = at
				}
				return nil
			})
		case h.kind == kindRoot && record != 0:
			if root, err := decodeRoot(body, at); err == nil && root.replay > record {
				date = min(max(root.unixMS, atLeast), opened)
				record = 0
			}
		}
		return nil
	})
	if err != nil && !errors.As(err, new(*Corruption)) {
		return 0, err
	}
	if !whole {
		date = opened
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.expiry.lastRecord[number]; !ok {
		s.expiry.lastRecord[number] = date
	}
	return s.expiry.lastRecord[number], nil
}

// ageTick returns the ticker on which an idle store checks ages, and a function that stops it.
func (s *Store) ageTick() (<-chan time.Time, func()) {
	if s.options.RetainAge <= 0 {
		return nil, func() {}
	}
	t := time.NewTicker(max(s.options.RetainAge/16, time.Second))
	return t.C, t.Stop
}
