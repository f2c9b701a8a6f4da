package protocol

import "slices"

// With memory durability, a power failure can take committed records from the nodes, and the next
// epoch then uses their LSNs again. This file keeps what is left of the old records from hiding the
// new ones (A9).

// Volatile describes the committed records of a log that a power failure may still undo. It is zero
// with disk durability.
type Volatile struct {
	Epoch Epoch // that this node has activated
	Start LSN   // of that epoch; the metadata keeps all lower LSNs from being used again
	Qw    int
	peers [MaxEnsemble]Incarnation // an array, so that a plan needs no allocation
	count int
}

func (l *nodeLog) volatile() Volatile {
	if !l.settings.Memory || l.settings.Qw == 0 {
		return Volatile{}
	}
	v := Volatile{Epoch: l.activated, Start: l.start, Qw: int(l.settings.Qw)}
	v.count = copy(v.peers[:], l.settings.Peers)
	return v
}

// Peers returns the log's nodes, including this one.
func (v *Volatile) Peers() []Incarnation { return v.peers[:v.count] }

// NeedsSync reports whether the segment's object would prove a record that may be only in memory.
func (s *Segment) NeedsSync() bool {
	return s.Volatile.Epoch != 0 && min(s.Last, s.CLSN) >= max(s.First, s.Volatile.Start)
}

// SyncRequest returns a read of a log's state that the node answers only when that state and the
// records are on its device.
func SyncRequest(log LogID) *Read { return &Read{Log: log, Raw: true} }

// Syncs reports whether m is a SyncRequest.
func (m *Read) Syncs() bool { return m.Raw && m.From == 0 }

// sync forces the batch, and so all earlier ones. A repeated request writes nothing, or retries
// would use up the reserve of a full disk.
func (s *Shard) sync(l *nodeLog, out *Out) {
	if l.settings.Memory && !l.synced {
		s.markDirty(l, out)
		l.synced = true
	}
}

// SyncedThrough returns the highest LSN that a write quorum has reached on its devices, so that
// every open hears of it. The replies answer a SyncRequest, and come from different nodes.
func (v *Volatile) SyncedThrough(replies []*ReadReply) LSN {
	var ends []LSN
	for _, r := range replies {
		// In another epoch, the same LSNs may have other records.
		if r.Status == StatusOK && r.wellFormed() && r.Activated == v.Epoch {
			ends = append(ends, r.reach())
		}
	}
	if len(ends) < v.Qw {
		return v.Start - 1
	}
	slices.Sort(ends)
	return max(v.Start-1, ends[len(ends)-v.Qw])
}

// reach returns the LSN up to which this reply would make an open keep the log. A watermark counts
// only as far as the node has a record, because the open disputes the rest (LY4).
func (r *ReadReply) reach() LSN {
	end := max(r.ArchivedThrough, min(r.CLSN, r.Highest))
	for _, e := range r.Uncommitted {
		if e.Label == r.Activated && e.From <= end+1 {
			end = max(end, e.To)
		}
	}
	return end
}

// withdrawReplaced takes back what a node that has missed an epoch says about that epoch's LSNs.
func (r *ReadReply) withdrawReplaced(history History) {
	last := history.VoidFrom(r.Activated) - 1
	r.CLSN = min(r.CLSN, last)
	if r.HighestLabel <= r.Activated {
		r.Highest = min(r.Highest, last)
	}
}
