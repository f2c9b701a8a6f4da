package protocol

import "slices"

// Each open writes the log's tail again under its own label, and only an activation voids the
// earlier copies. A node that keeps promising, and never activates, would fill up with them. So it
// drops a label that is spare: one without a valid record that the node lacks otherwise (P18).

// SameCopies reports whether the copies of some LSNs under two labels are all readable and equal.
type SameCopies func(log LogID, lsns Range, a, b Epoch) bool

// DropSpareCopies drops the spare labels of a log that is about to be opened again. The metadata
// may be of any age. The driver calls it before Gate.Found, so that the opener never hears of them.
func (s *Shard) DropSpareCopies(log LogID, r OnRecord, areSame SameCopies, out *Out) {
	l := s.logs[log]
	// The open that this node has promised may be reading the copies that it was told of.
	if l == nil || l.unsure || r.State != RecordLive || r.Epoch <= l.promised || Mutated(s.rules.KeepSpareCopies) {
		return
	}
	installed := r.Installed
	if Mutated(s.rules.SpareByOwnHistory) {
		installed = l.history.Last()
	}

	// The oldest go first, because they pin the oldest files.
	for i := 0; i < len(l.stored); {
		label := l.stored[i].label
		if !l.isSpare(&l.stored[i], installed, areSame) {
			i++
			continue
		}
		l.stored = slices.Delete(l.stored, i, i+1)
		out.Trims = append(out.Trims, Trim{Log: log, Label: label, Whole: true})
		s.markDirty(l, out)
	}
}

func (l *nodeLog) isSpare(copies *labelRuns, installed HistoryEntry, areSame SameCopies) bool {
	// The node may vouch for the first kind, and readers count the second to find the tail.
	if copies.label <= l.activated || copies.label == installed.Epoch {
		return false
	}

	needed := copies.ranges()
	if copies.label < installed.Epoch {
		needed = without(needed, []Range{{From: installed.Start, To: MaxLSN}}) // those are void
	}

	// A substitute must stay valid for as long as this copy would. One with a higher label does. So
	// does one from the last installed epoch on, because only a future epoch can void either.
	lowest := min(copies.label, installed.Epoch)
	for i := range l.stored {
		other := &l.stored[i]
		if other.label < lowest || other.label == copies.label {
			continue
		}
		lacking := without(needed, other.ranges())
		for _, shared := range without(needed, lacking) {
			if areSame(l.id, shared, copies.label, other.label) {
				needed = without(needed, []Range{shared})
			}
		}
	}
	return len(needed) == 0
}

// ranges returns the label's LSNs, ascending.
func (l *labelRuns) ranges() (lsns []Range) {
	for _, r := range l.runs {
		lsns = withRange(lsns, Range{From: r.From, To: r.To})
	}
	return lsns
}
