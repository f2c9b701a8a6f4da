package pairs

import (
	"iter"
	"slices"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// This file compares two logs by their metadata: the trim points, the gaps and the roles.

// LastRecord returns the highest LSN in [from, to] that is a record of the log, or 0.
func LastRecord(log *meta.LogRecord, from, to protocol.LSN) protocol.LSN {
	for _, lost := range slices.Backward(log.Lost) {
		if lost.From <= to && to <= lost.To {
			to = lost.From - 1
		}
	}
	if to < max(from, log.TrimBefore) {
		return 0
	}
	return to
}

// Runs yields the parts of a range that a log has neither trimmed nor lost, in order.
func Runs(log *meta.LogRecord, within protocol.Range) iter.Seq[protocol.Range] {
	return func(yield func(protocol.Range) bool) {
		next := max(within.From, log.TrimBefore, 1)
		for _, lost := range log.Lost {
			run := protocol.Range{From: next, To: min(lost.From-1, within.To)}
			if run.From <= run.To && !yield(run) {
				return
			}
			next = max(next, lost.To+1)
		}
		if next <= within.To {
			yield(protocol.Range{From: next, To: within.To})
		}
	}
}

// Count returns how many records a log has in a range.
func Count(log *meta.LogRecord, within protocol.Range) (records uint64) {
	for run := range Runs(log, within) {
		records += uint64(run.To-run.From) + 1
	}
	return records
}

// Surplus returns the first range in which a replica has records that its original has given up.
// The replica is a copy or a former home, and ends at the given LSN.
func Surplus(original, replica *meta.LogRecord, end protocol.LSN) (protocol.Lost, bool) {
	role := original.Role
	ofEarlierTerm := replica.Role.Kind != meta.Copy || replica.Role.Term < role.Term
	if ofEarlierTerm && LastRecord(replica, role.Shared+1, end) != 0 {
		// The original may have trimmed its own record of that gap.
		return protocol.Lost{From: role.Shared + 1, To: max(end, max(role.Next, 1)-1), Skipped: true}, true
	}

	// Records in a mere hole stay, because the later ones build on them.
	var gap, first protocol.Lost
	for _, lost := range slices.Backward(original.Lost) {
		if gap.From == lost.To+1 {
			gap.From = lost.From
		} else if lost.Skipped {
			gap = lost.Lost
		}
		if gap.From != 0 && LastRecord(replica, gap.From, min(gap.To, end)) != 0 {
			first = gap
		}
	}
	return first, first.From != 0
}

// Lacks reports whether the original needs records that its copy can never get, because they lie
// below the copy's end.
func Lacks(original, replica *meta.LogRecord) bool {
	needed := max(original.TrimBefore, original.Role.Trimmed)
	if LastRecord(original, needed, replica.TrimBefore-1) != 0 {
		return true
	}
	return slices.ContainsFunc(replica.Lost, func(lost meta.LostRange) bool {
		return LastRecord(original, max(needed, lost.From), lost.To) != 0
	})
}

// Intact returns the last record before the first hole at which a copy lacks records of its
// original. A promotion ends the log there. It returns 0 if no such prefix is left.
func Intact(original, replica *meta.LogRecord) protocol.LSN {
	needed := max(original.TrimBefore, original.Role.Trimmed)
	if LastRecord(original, needed, replica.TrimBefore-1) != 0 {
		return 0
	}
	for _, lost := range replica.Lost {
		if LastRecord(original, max(needed, lost.From), lost.To) != 0 {
			return LastRecord(replica, 1, lost.From-1)
		}
	}
	return 0
}

// SurplusOfDeleted returns the first LSN of the records that the former home of a deleted log may
// have alone, or 0 if there are none. That log ends at the given LSN. If the deletion does not tell
// which records the last home has had, all count.
func SurplusOfDeleted(deletion meta.Deletion, former *meta.LogRecord, end protocol.LSN) protocol.LSN {
	from := former.TrimBefore
	home := deletion.Tombstone
	// A trim that has passed the end may have dropped the record of a promotion's gap. A power
	// failure may have replaced records without one.
	if home != nil && home.TrimBefore <= end+1 && former.Options.Durability != meta.Memory {
		lacks := slices.IndexFunc(home.Lost, func(lost meta.LostRange) bool {
			return LastRecord(former, lost.From, min(lost.To, end)) != 0
		})
		if lacks < 0 {
			return 0
		}
		from = max(from, home.Lost[lacks].From)
	}
	if LastRecord(former, from, end) == 0 {
		return 0
	}
	return from
}
