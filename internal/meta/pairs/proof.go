package pairs

import (
	"slices"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A record changes only if a later epoch starts at or below its LSN. That happens when a log with
// memory durability has lost its last records, or a bucket was rolled back. So a copy whose note
// names the source's history is a prefix up to where the next epoch starts (MR16). The records from
// there on are in doubt, and must be compared.

// notedEntries is how much of a history a note keeps. Two copies of one source can vouch for each
// other if their notes have an entry in common.
const notedEntries = 8

// Noted is a log with the note beside it. That has no Source if there is none.
type Noted struct {
	Cluster string
	Log     *meta.LogRecord
	Note    *meta.CopyNote
}

// Prove returns the note of a copy that is a prefix of the source's present history, but for the
// records in doubt. Those are in the note's Doubt, and in the range first, which must be compared
// before the note is stored. The copy ends at the given LSN.
//
// Prove needs the source's note only if the copy's names another source or term.
func Prove(source, replica Noted, end protocol.LSN) (note meta.CopyNote, first protocol.Range) {
	own := replica.Note
	sure := max(byOwnNote(source, own), bySourcesNote(source, replica))
	older := clipped(replica.Log, own.Doubt, end)
	fresh := clipped(replica.Log, protocol.Range{From: max(sure, 1), To: end}, end)

	note = *own
	note.Source = source.Cluster
	note.Term = source.Log.Role.Term
	note.History = slices.Clone(source.Log.History[max(0, len(source.Log.History)-notedEntries):])
	note.Owner = ownerOf(source.Log)
	note.Left = false
	note.Doubt = joined(older, fresh)
	note.Differs = own.Differs && older != protocol.Range{}
	note.Inherited = false

	switch {
	case note.Differs:
	case sure == 0 && len(own.History) == 0:
		note.Inherited = note.Doubt != protocol.Range{}
	case own.Inherited && older != protocol.Range{} && sure > 1:
		note.Inherited = true
		note.Doubt = older
		first = fresh
	}
	return note, first
}

// Describes reports whether a note has the source's present history.
func Describes(note *meta.CopyNote, source *meta.LogRecord) bool {
	return note.History.Last() == source.History.Last() && !otherOwner(note, source)
}

// byOwnNote returns the first LSN for which the copy's note does not vouch, or zero if it says
// nothing about this source.
func byOwnNote(source Noted, own *meta.CopyNote) protocol.LSN {
	switch {
	case own.Source != source.Cluster, len(own.History) == 0:
		return 0
	case otherOwner(own, source.Log):
		return 1
	}
	return unchangedBelow(own.History.Last(), source.Log.History)
}

// bySourcesNote is like byOwnNote for a source that was a copy until its present term. It had its
// records from the copy's own cluster, or from the one that the copy has followed too.
func bySourcesNote(source, replica Noted) protocol.LSN {
	theirs, own := source.Note, replica.Note
	role := source.Log.Role
	if theirs == nil || theirs.Source == "" || theirs.Term+1 != role.Term || (theirs.Doubt != protocol.Range{}) {
		return 0
	}

	var sure protocol.LSN
	switch {
	case theirs.Source == replica.Cluster && !otherOwner(theirs, replica.Log):
		sure = unchangedBelow(theirs.History.Last(), replica.Log.History)
	case theirs.Source != own.Source:
		return 0
	case own.History.Last().Epoch > theirs.History.Last().Epoch:
		sure = unchangedBelow(theirs.History.Last(), own.History)
	default:
		sure = unchangedBelow(own.History.Last(), theirs.History)
	}
	return min(sure, role.Shared+1)
}

// unchangedBelow returns the first LSN that may have changed between the time at which an entry was
// the last one, and a later history.
func unchangedBelow(was protocol.HistoryEntry, now protocol.History) protocol.LSN {
	if was.Epoch == 0 {
		return 1 // the log had no record yet
	}
	if slices.Contains(now, was) {
		return now.VoidFrom(was.Epoch)
	}

	// An open without records replaces the entry before it, and old entries are dropped. Neither
	// lets an epoch start below that entry.
	i := slices.IndexFunc(now, func(e protocol.HistoryEntry) bool { return e.Epoch > was.Epoch })
	replaced := i >= 0 && now[i].Start == was.Start
	dropped := i == 0 && now[0].Start > was.Start
	if replaced || dropped {
		return was.Start
	}
	return 1 // the history was rolled back
}

// ownerOf stands for the open that has begun the log's last epoch, or is zero.
func ownerOf(log *meta.LogRecord) protocol.Nonce {
	if log.Epoch != log.History.Last().Epoch {
		return 0
	}
	return log.Owner().Short()
}

// otherOwner reports whether the note's last epoch was given out a second time, after a rollback.
func otherOwner(note *meta.CopyNote, log *meta.LogRecord) bool {
	owner := ownerOf(log)
	return note.History.Last().Epoch == log.Epoch && note.Owner != 0 && owner != 0 && note.Owner != owner
}

// clipped returns the smallest range that has all of a log's records in another, or the zero value.
func clipped(log *meta.LogRecord, r protocol.Range, end protocol.LSN) protocol.Range {
	last := LastRecord(log, r.From, min(r.To, end))
	for run := range Runs(log, protocol.Range{From: r.From, To: last}) {
		return protocol.Range{From: run.From, To: last}
	}
	return protocol.Range{}
}

func joined(a, b protocol.Range) protocol.Range {
	switch {
	case a == protocol.Range{}:
		return b
	case b == protocol.Range{}:
		return a
	}
	return protocol.Range{From: min(a.From, b.From), To: max(a.To, b.To)}
}
