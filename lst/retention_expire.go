package lst

import "errors"

// expiry is the state of DropOldest and RetainAge. The store's mu guards it.
type expiry struct {
	// lastRecord is the time of each segment's last record, in Unix milliseconds, as far as known.
	lastRecord map[uint32]int64
	undated    bool   // the restart found records that no snapshot covers
	aged       pos    // RetainAge has dealt with the records before it
	upTo       uint32 // the newest finished segment that has expired
	segments   uint64 // see RetentionStatus.Expired
	commits    uint64 // writes of trims; see errCheckAgain
}

// retain applies DropOldest and RetainAge once. The caller holds reclaimMu.
func (s *Store) retain() error {
	s.mu.Lock()
	salvaged := s.salvaged != 0
	forSpace := s.overBudgetTo()
	s.mu.Unlock()
	if salvaged {
		return nil
	}
	// Most streams are written in order, so the first pass checks only their first leaves. If
	// records remain, the second pass checks all leaves.
	for _, reach := range [...]trimReach{firstLeaves, allLeaves} {
		if err := s.expire(cutoff{forSpace, reach}); err != nil {
			return err
		}
	}
	if s.options.RetainAge <= 0 {
		return nil
	}
	return s.retainAge()
}

// overBudgetTo returns the position before which DropOldest must remove all records, or 0. Caller
// holds mu.
func (s *Store) overBudgetTo() (to pos) {
	if !s.options.DropOldest || s.spare != nil {
		return 0
	}
	// Several segments may have to be dropped to make space for the next one, because the oldest
	// segments are the smallest.
	list := *s.index.files.list.Load()
	over := s.index.files.totalBytes.Load() + s.nextSize() - s.options.DiskBudgetBytes
	for i := 0; i < len(list)-1 && over > 0; i++ {
		to = mkpos(list[i].number+1, 0)
		over -= s.index.files.sizeOf(list[i])
	}
	return to
}

// cutoff selects the records that expire: those that lie before a position and are within reach.
type cutoff struct {
	before pos
	reach  trimReach
}

// trimReach says how far a trim may go beyond records that have not expired.
type trimReach uint8

const (
	expiredOnly trimReach = iota // it stops at the first such record
	firstLeaves                  // it stops at the first leaf that has no expired record
	allLeaves                    // it removes every expired record
)

// plannedTrim is a trim that was computed without the lock.
type plannedTrim struct {
	st     *stream
	inner  uint32 // st.inner before the computation
	before uint64
}

const trimsAtOnce = 256

// expire trims the records that c selects.
func (s *Store) expire(c cutoff) (err error) {
	if c.before == 0 {
		return nil
	}
	if s.hasRecordsBefore(c.before) {
		var plan []plannedTrim
		s.index.streams.ascend(nil, func(st *stream) bool {
			if plan, err = s.planTrim(plan, st, c); err == nil && len(plan) == trimsAtOnce {
				plan, err = plan[:0], s.commitTrims(plan, c)
			}
			return err == nil
		})
		if err == nil && len(plan) > 0 {
			err = s.commitTrims(plan, c)
		}
	}
	if err == nil {
		s.mu.Lock()
		e := &s.expiry
		last := c.before.seg() - 1
		if last > e.upTo {
			e.segments += uint64(last - max(e.upTo, s.index.files.first()-1))
			e.upTo = last
		}
		s.mu.Unlock()
	}
	return err
}

// hasRecordsBefore reports whether a segment that begins before a position has live records.
func (s *Store) hasRecordsBefore(at pos) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for seg, v := range s.index.live {
		if mkpos(seg, 0) < at && v.records > 0 {
			return true
		}
	}
	return false
}

// planTrim adds the trim of st to plan, if st needs one. It may read leaves, so it holds mu only
// for a moment.
func (s *Store) planTrim(plan []plannedTrim, st *stream, c cutoff) ([]plannedTrim, error) {
	s.mu.Lock()
	inner := st.inner.Load() // under the lock, no change is half done
	s.mu.Unlock()
	before, err := s.index.expiredTo(st, c)
	if before > 0 {
		plan = append(plan, plannedTrim{st, inner, before})
	}
	return plan, err
}

// expiredTo returns the sequence after the last record of st that c selects, or 0 if there is no
// such record. It takes no lock.
func (x *index) expiredTo(st *stream, c cutoff) (before uint64, err error) {
	trim := st.trim.Load()
	for _, l := range st.list() {
		o := l.open.Load()
		if o == nil {
			if o, err = x.slotsOf(st.id, l, l.sealed.Load()); errors.Is(err, errDropped) {
				continue
			} else if err != nil {
				return 0, err
			}
		}
		found := false
		kept := false
		o.all(func(i int, s slot) {
			switch seq := l.base + uint64(i); {
			case seq < trim:
			case s.at > c.before: // an empty payload ends its frame, and so may lie at c.before
				kept = true
			case !kept || c.reach != expiredOnly:
				before, found = seq+1, true
			}
		})
		if kept && (c.reach == expiredOnly || c.reach == firstLeaves && !found) {
			break
		}
	}
	return before, nil
}

// commitTrims commits what is still right of a plan (RT5). It bypasses the commit queue, whose
// leader may be waiting for it.
func (s *Store) commitTrims(plan []plannedTrim, c cutoff) error {
	var b Batch
	for _, t := range plan {
		b.Trim(t.st.id, t.before)
	}
	s.mu.Lock()
	err := s.awaitRoom(int64(b.Bytes()), roomFree)
	if err == nil {
		err = s.confirmTrims(&b, plan, c)
	}
	if err != nil || b.Len() == 0 {
		s.mu.Unlock()
		return err
	}
	p := s.encode([]*Batch{&b}, b.Bytes(), s.writeThrough(true), false)
	// The trims take effect at once, so that later batches are checked against them. Otherwise a
	// record could be acknowledged although it lies below the trim point. No write in flight
	// depends on the order, and applying a trim twice changes nothing.
	s.index.applyBatch(b.ops, b.body(), 0)
	s.expiry.commits++
	s.mu.Unlock()
	return s.writeOut(p)
}

// confirmTrims replaces the contents of b with the planned trims, each lowered as far as the
// commits since its computation require. Caller holds mu.
func (s *Store) confirmTrims(b *Batch, plan []plannedTrim, c cutoff) (err error) {
	b.Reset()
	limits := s.trimLimits(c)
	for _, t := range plan {
		before := t.before
		if t.st.gone {
			continue
		}
		if t.st.inner.Load() != t.inner {
			if before, err = s.index.expiredTo(t.st, c); err != nil {
				return err
			}
			before = min(before, t.before)
		}
		if limit, ok := limits[t.st.id]; ok {
			before = min(before, limit)
		}
		if before > t.st.trim.Load() {
			b.Trim(t.st.id, before)
		}
	}
	b.sum()
	return nil
}

// trimLimits returns the highest trim point that the writes in flight allow for each of their
// streams. They come before the trim in the log, but are not in the index yet. Caller holds mu.
func (s *Store) trimLimits(c cutoff) map[StreamID]uint64 {
	limits := map[StreamID]uint64{}
	for _, p := range s.inflight {
		for _, pb := range p.batches {
			for i := range pb.b.ops {
				op := &pb.b.ops[i]
				limit := op.seq
				switch {
				case op.code == opDropStream:
					limit = 0
				case op.code == opTruncate, op.isRecord() && c.reach == expiredOnly:
				default:
					continue
				}
				if old, ok := limits[op.stream]; !ok || limit < old {
					limits[op.stream] = limit
				}
			}
		}
	}
	return limits
}
