package protocol

// Totals holds statistics over the logs of a shard, for monitoring.
type Totals struct {
	// Active counts the logs whose writer may append. Promised counts the logs whose promised epoch
	// is not activated here. Deleted counts the logs that have only a deletion mark left.
	// NeverActivated counts the promised logs that never had a writer here.
	Active, Promised, Deleted, NeverActivated int
	// Held counts the stored copies. Unarchived counts the ones above archived-through, and
	// UnarchivedBytes estimates their size.
	Held, Unarchived, UnarchivedBytes uint64
	// Uncommitted is the distance from the watermark to the highest stored LSN, summed over all
	// logs. MaxUncommitted is the largest such distance.
	Uncommitted, MaxUncommitted uint64
	// Damaged counts the logs that have lost records or state on this node's disk.
	Damaged int
	// OldestAge is the age of the oldest record that is not archived.
	OldestAge Time
}

// AddTotals adds the statistics of one log to t. It ignores a log that is unknown or that the node
// has left.
func (s *Shard) AddTotals(t *Totals, log LogID, now Time) {
	l := s.logs[log]
	if l == nil || l.hasLeft() {
		return
	}
	switch {
	case l.deleted:
		t.Deleted++
		return
	case l.promised == l.activated:
		t.Active++
	default:
		t.Promised++
		if l.activated == 0 {
			t.NeverActivated++
		}
	}
	if top, _ := l.stored.highest(); top > l.watermark {
		lag := uint64(top - l.watermark)
		t.Uncommitted += lag
		t.MaxUncommitted = max(t.MaxUncommitted, lag)
	}
	for i := range l.stored {
		for _, r := range l.stored[i].runs {
			t.Held += uint64(r.To-r.From) + 1
			if r.To > l.archived {
				t.Unarchived += uint64(r.To - max(r.From-1, l.archived))
				t.UnarchivedBytes += r.bytesAbove(l.archived)
			}
		}
	}
	if l.isDamaged() {
		t.Damaged++
	}
	if l.oldest != 0 {
		t.OldestAge = max(t.OldestAge, now-l.oldest)
	}
}

// Count returns how many logs the shard knows, in any state.
func (s *Shard) Count() int { return len(s.logs) }

// bytesAbove estimates the encoded size of the run's records above floor. The index keeps only the
// offsets of a run's two ends. The result is exact for a whole run and uses the mean record size
// for part of a run.
func (r *run) bytesAbove(floor LSN) uint64 {
	n := uint64(r.To - max(r.From-1, floor))
	switch {
	case r.Off != unknownOff && r.Next != unknownOff:
		return (r.Next - r.Off) * n / (uint64(r.To-r.From) + 1)
	case r.Next != unknownOff:
		return r.Next * n / (uint64(r.To-r.SegStart) + 1)
	case r.Off != unknownOff && r.From > r.SegStart:
		return r.Off * n / uint64(r.From-r.SegStart)
	}
	return 0
}
