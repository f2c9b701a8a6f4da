package protocol

import (
	"cmp"
	"slices"
)

// Segment is a range of committed records that this node could archive now. In a failure snapshot,
// the records may also be uncommitted (P12).
type Segment struct {
	Log      LogID
	Label    Epoch
	SegStart LSN // first LSN of the enclosing segment
	First    LSN
	Last     LSN
	CLSN     LSN // this node's watermark when the plan was made; at or above Last, except in a failure snapshot
	// Complete means that the segment will receive no more records. [First, Last] is then the
	// segment's whole unarchived part. If Holed is set too, the range is only one contiguous piece
	// of the unarchived part.
	Complete bool
	// Rank is this node's place in the order of nodes that may archive the segment. Rank 0 flushes
	// at once. Nodes of higher rank first check whether the object exists (paper 4.3: a hash picks
	// the flush leader, and the other nodes are fallbacks).
	Rank int
	// Positions means that the records have positions, which the object keeps in its index.
	Positions bool
	// Age is the time since the oldest unarchived record arrived.
	Age Time
	// FlushAge is the log's age limit. An incomplete segment is due when Age exceeds FlushAge. Zero
	// means never.
	FlushAge Time
	// Limit is the size of a full segment of the log, in bytes.
	Limit uint64
	// Filled is how many bytes of the segment this node has up to its next hole, committed or not.
	// It is 0 if that is unknown.
	Filled uint64
	// Holed means that this node's copy of the segment has holes, and this range is one piece of
	// it.
	Holed bool
	// Late is set by the driver. It means that the segment has been complete for so long that the
	// node with the next rank may already be archiving it.
	Late bool
	// Volatile is set for a log with memory durability; see NeedsSync.
	Volatile Volatile
}

// Flushable visits the ranges that can be archived, for all logs. It visits only committed records,
// because a normal flush waits for the watermark (A2). The driver writes an incomplete segment only
// when the segment's Age exceeds its FlushAge. All fields of a Segment are captured at the same
// moment on the shard's thread (A3).
func (s *Shard) Flushable(now Time, visit func(Segment)) {
	for _, l := range s.logs {
		s.flushableOf(l, now, visit)
	}
}

// FlushableOf is Flushable for one log.
func (s *Shard) FlushableOf(log LogID, now Time, visit func(Segment)) {
	if l := s.logs[log]; l != nil {
		s.flushableOf(l, now, visit)
	}
}

func (s *Shard) flushableOf(l *nodeLog, now Time, visit func(Segment)) {
	limit := l.watermark
	if Mutated(s.rules.FlushUncommitted) {
		limit, _ = l.stored.highest()
	}
	if !l.deleted && limit > l.archived {
		l.flushable(s.incarnation, now, l.archived+1, limit, s.rules, visit)
	}
}

// Touched visits each log whose Flushable or Behind result may have changed since the last call.
// This lets the driver ignore idle logs. Changes caused only by the passage of time are not
// reported. A visited log may no longer exist.
func (s *Shard) Touched(visit func(LogID)) {
	for _, log := range s.touched {
		if l := s.logs[log]; l != nil {
			l.touched = false
		}
		visit(log)
	}
	s.touched = s.touched[:0]
}

func (s *Shard) touch(l *nodeLog) {
	l.synced = false
	if !l.touched {
		l.touched = true
		s.touched = append(s.touched, l.id)
	}
}

// flushable splits the stored LSNs in [from, limit] into ranges of one label and one segment, and
// visits each range. Where an LSN has several copies, the highest label wins. Only failure
// snapshots pass a limit above the watermark.
func (l *nodeLog) flushable(inc Incarnation, now Time, from, limit LSN, rules Rules, visit func(Segment)) {
	for x := from; x <= limit; {
		label, ok := l.stored.best(x)
		if !ok {
			x = l.nextStored(x, 0) // skip a hole; another node's object will fill it
			continue
		}
		runs := l.stored.label(label)
		r := runs.runs[runs.find(x)]
		last := min(r.To, limit)
		// A newer label that begins inside this run takes precedence from there on.
		for y := x + 1; y <= last; {
			top, _ := l.stored.best(y)
			if top != label {
				last = y - 1
				break
			}
			y = l.nextLabelChange(y, label, last)
		}
		seg := Segment{
			Log:       l.id,
			Label:     label,
			SegStart:  r.SegStart,
			First:     x,
			Last:      last,
			CLSN:      l.watermark,
			Rank:      l.rank(inc, r.SegStart),
			FlushAge:  Time(l.settings.FlushAgeMS) * Millisecond,
			Limit:     l.settings.SegmentBytes,
			Positions: l.settings.Positions,
			Volatile:  l.volatile(),
		}
		if r.Next != unknownOff {
			seg.Filled = r.Next
		}
		// A newer label inside the run ends the range permanently, just like the end of a segment.
		ended := last < min(r.To, limit) || (last == r.To && l.segmentEnds(label, r))
		if Mutated(rules.NeverSealCut) && label < l.activated {
			ended, seg.FlushAge = false, 0
		}
		switch {
		case ended && x == max(r.SegStart, l.archived+1):
			seg.Complete = true
		case (ended || last == r.To) && l.segmentClosed(label, r) && !Mutated(rules.NeverSealCut):
			// The segment is closed, but this node's copy has holes. A node without holes normally
			// writes the whole segment. If no such node is left, the segment can be archived only
			// by combining the pieces from several nodes (A2). So each piece is eventually written,
			// with a rank that makes the node check the archive first.
			seg.Complete, seg.Holed = true, true
			seg.Rank += len(l.settings.Peers)
		}
		if l.oldest != 0 {
			seg.Age = now - l.oldest
		}
		visit(seg)
		x = last + 1
	}
}

// Behind visits the logs for which the driver must list the archive to advance archived-through.
// There are five cases:
//
//   - The next record to archive is committed but not stored here. Another node has archived it, or
//     the log was trimmed past it.
//   - The node promised an epoch but did not activate it. This node may be the only one left that
//     can report archived-through, and the opener cannot activate any node without that report.
//   - The log is damaged on this node, and a peer's archived-through is higher than this node's.
//     The damaged records may now exist only in the archive.
//   - The shard is full, and the log stores only records that are not known to be committed. If the
//     log has moved to other nodes, no writer will tell this node what became of those records.
//   - Other nodes have archived the log without this one; see Overtaken.
//
// The "blank" flag means that the driver should list at once. It is always set in the third and the
// fifth case. In the first two cases, it is set if the node stores no unarchived record at or below
// the watermark. A node in that state, such as one that has just replaced another, has nothing to
// wait for. It also cannot report archived-through until it has listed the archive.
func (s *Shard) Behind(visit func(log LogID, archived LSN, blank bool)) {
	for _, l := range s.logs {
		l.behind(s.space != SpaceFree, visit)
	}
}

// BehindOf is Behind for one log.
func (s *Shard) BehindOf(log LogID, visit func(log LogID, archived LSN, blank bool)) {
	if l := s.logs[log]; l != nil {
		l.behind(s.space != SpaceFree, visit)
	}
}

// Overtaken tells the shard that another node reports a log as archived up to x. A node that was
// down meanwhile would otherwise count its copies as unarchived until they are due. The report only
// causes a listing of the archive, so a wrong one loses nothing.
func (s *Shard) Overtaken(log LogID, x LSN) {
	if l := s.logs[log]; l != nil && x > max(l.archived, l.overtaken) {
		l.overtaken = x
		s.touch(l)
	}
}

// BecameFull tells the shard that it has become full. Behind visits some logs only while the shard
// is full, and BecameFull marks those logs as changed (see Touched).
func (s *Shard) BecameFull() {
	from := len(s.touched)
	for _, l := range s.logs {
		if l.awaitsWatermark() {
			s.touch(l)
		}
	}
	slices.Sort(s.touched[from:]) // hides the random order of map iteration
}

// awaitsWatermark reports whether the log stores unarchived records, all above the watermark.
func (l *nodeLog) awaitsWatermark() bool {
	top, _ := l.stored.highest()
	return !l.deleted && l.watermark <= l.archived && top > l.archived
}

func (l *nodeLog) behind(full bool, visit func(log LogID, archived LSN, blank bool)) {
	if l.hasLeft() {
		return
	}
	missed := l.promised > l.activated
	dropped := l.peerArchived > l.archived && l.isDamaged() || l.overtaken > l.archived
	if full && !missed && l.awaitsWatermark() {
		visit(l.id, l.archived, false)
		return
	}
	if l.deleted || l.watermark <= l.archived && !missed && !dropped {
		return
	}
	if _, held := l.stored.best(l.archived + 1); !held || missed || dropped {
		visit(l.id, l.archived, dropped || l.nextStored(l.archived, 0) > l.watermark)
	}
}

// nextLabelChange returns the next LSN above y at which a run with a higher label than the given
// one begins. If there is none, it returns last+1.
func (l *nodeLog) nextLabelChange(y LSN, label Epoch, last LSN) LSN {
	next := last + 1
	for i := range l.stored {
		if l.stored[i].label <= label {
			continue
		}
		lr := &l.stored[i]
		if j := lr.find(y); j < len(lr.runs) {
			next = min(next, max(lr.runs[j].From, y+1))
		}
	}
	return next
}

// segmentEnds reports whether the segment of run r ends at r.To. The segment ends there if the
// writer sealed it at that LSN, or if another segment or a later epoch begins at the next LSN. A
// takeover thus seals the segment that it cuts short (H14).
func (l *nodeLog) segmentEnds(label Epoch, r run) bool {
	if l.history.VoidFrom(label) == r.To+1 || (label == l.activated && l.sealed == r.To) {
		return true
	}
	runs := l.stored.label(label)
	i := runs.find(r.To + 1)
	return i < len(runs.runs) && runs.runs[i].SegStart == r.To+1
}

// segmentClosed reports whether the segment of run r will receive no more records, wherever it
// ends. A segment is closed by a later epoch, a later segment of the same label, or the writer's
// seal.
func (l *nodeLog) segmentClosed(label Epoch, r run) bool {
	if label < l.activated || (label == l.activated && r.To <= l.sealed) {
		return true
	}
	runs := l.stored.label(label).runs
	return runs[len(runs)-1].SegStart > r.SegStart
}

// rank returns this node's position among the log's nodes for one segment, using rendezvous
// hashing.
func (l *nodeLog) rank(inc Incarnation, segStart LSN) int {
	mine, rank := weight(inc, l.id, segStart), 0
	for _, p := range l.settings.Peers {
		if p == inc {
			continue
		}
		if w := weight(p, l.id, segStart); w > mine || (w == mine && p > inc) {
			rank++
		}
	}
	return rank
}

func weight(inc Incarnation, log LogID, lsn LSN) uint64 {
	x := uint64(inc) ^ uint64(log)*0x9e3779b97f4a7c15 ^ uint64(lsn)*0xbf58476d1ce4e5b9
	x ^= x >> 30
	x *= 0xbf58476d1ce4e5b9
	x ^= x >> 27
	x *= 0x94d049bb133111eb
	return x ^ x>>31
}

// ArchivedObject describes one object in a log's archive. The object proves only that the records
// up to its own CLSN are committed (A3).
type ArchivedObject struct {
	Label       Epoch
	First, Last LSN
	CLSN        LSN
}

// Archived tells the shard which objects were found in the archive. The objects may be in any
// order. The shard advances archived-through over the contiguous LSNs that these objects prove to
// be committed (P3, H4). It also drops local copies that are archived and outside the window (P13).
//
// Both changes go into the same commit. Otherwise a restarted node could report archived records as
// absent (H5).
func (s *Shard) Archived(now Time, log LogID, objects []ArchivedObject, out *Out) {
	l := s.logs[log]
	if l == nil || l.deleted {
		return
	}
	l.contestByArchive(objects, out)
	a, label := l.archived, Epoch(0)
	for raised := true; raised; {
		raised = false
		if r, ok := rangeAt(l.lost, a+1); ok {
			a, raised = r.To, true
		}
		for _, o := range objects {
			end := min(o.Last, o.CLSN)
			if Mutated(s.rules.TrustForeignArchive) {
				end = o.Last
			}
			if o.First <= a+1 && end > a {
				a, label, raised = end, max(label, o.Label), true
			}
		}
	}
	if a > l.archived {
		l.archived = a
		if label <= l.activated || Mutated(s.rules.ArchivedIsWatermark) {
			l.raiseWatermark(a) // unsafe if a missed epoch wrote these LSNs; see committed
		}
		l.forgetDamage(a)
		l.oldest = 0
		if top, _ := l.stored.highest(); top > a {
			l.oldest = now
		}
		s.markDirty(l, out)
	}
	s.release(l, s.short, out)
}

// SetFlushAge applies the flush age from the log's metadata, which may have changed since the open.
// No other setting may change without an activation. Changing the flush age is safe because it
// affects only when records are archived, not which ones.
func (s *Shard) SetFlushAge(log LogID, ms uint32, out *Out) {
	l := s.logs[log]
	if l == nil || l.deleted || l.activated == 0 || l.settings.FlushAgeMS == ms {
		return
	}
	l.settings.FlushAgeMS = ms
	s.markDirtyLazily(l, out)
}

// Release drops the local copies of all archived records of idle logs. A log is idle if it has had
// no append for the given duration. Even copies within the window are dropped, so that the last
// records of an idle log do not keep a store file from ever being deleted.
func (s *Shard) Release(now Time, idle Time, out *Out) {
	var due []*nodeLog
	for _, l := range s.logs {
		if !l.deleted && now-l.lastAppend >= idle &&
			(l.archived > l.dropped || l.stored.lowest() <= l.dropped || Mutated(s.rules.DropBeforeArchived)) {
			due = append(due, l)
		}
	}
	// Sort, so that the same inputs always produce the same bytes on disk.
	slices.SortFunc(due, func(a, b *nodeLog) int { return cmp.Compare(a.id, b.id) })
	for _, l := range due {
		s.release(l, true, out)
	}
}

func (s *Shard) release(l *nodeLog, window bool, out *Out) {
	through := l.archived
	top, _ := l.stored.highest()
	if Mutated(s.rules.DropBeforeArchived) {
		through = l.watermark
	}
	if w := LSN(l.settings.Window); !window {
		if edge := max(top, l.committed()); edge <= w {
			return
		} else {
			through = min(through, edge-w)
		}
	}
	// A repair may have restored a dropped record that the opener found on another node. Drop it
	// again even if the drop point does not move, or it would pin a file of the store forever.
	through = max(through, l.dropped)
	if through == l.dropped && l.stored.lowest() > through {
		return
	}
	if l.drop(through, out) {
		s.markDirty(l, out)
	}
}

// drop removes every copy at or below the given LSN. It reports whether l.dropped has risen.
func (l *nodeLog) drop(through LSN, out *Out) bool {
	for i := range l.stored {
		lr := &l.stored[i]
		if len(lr.runs) == 0 || lr.runs[0].From > through {
			continue
		}
		// Delete an older label entirely once it has no valid records left. This also frees its
		// void records.
		whole := lr.label < l.activated && lr.runs[len(lr.runs)-1].To <= through
		out.Trims = append(out.Trims, Trim{Log: l.id, Label: lr.label, Through: through, Whole: whole})
	}
	l.stored.dropThrough(through)
	further := through > l.dropped
	l.dropped = max(l.dropped, through)
	return further
}

// dropBelowFloor drops all copies below the floor of the newly activated history. The archive has
// those records. If this node missed an epoch, some of its copies may be void because of entries
// that have since been dropped from the history. The node would serve such copies as soon as its
// watermark rose (H8).
func (l *nodeLog) dropBelowFloor(rules Rules, out *Out) {
	below := l.history.Floor() - 1
	if below == 0 || Mutated(rules.KeepBelowFloor) {
		return
	}
	l.archived = max(l.archived, below)
	l.forgetDamage(below)
	l.drop(below, out)
	if top, _ := l.stored.highest(); top <= l.archived {
		l.oldest = 0
	}
}

// restoreFloor applies the history's floor to a state value read at startup. The disk may still
// have void copies in a stream that also has live records. Applying the floor keeps the void copies
// from being restored.
func (l *nodeLog) restoreFloor(rules Rules) {
	if below := l.history.Floor() - 1; !Mutated(rules.KeepBelowFloor) {
		l.archived, l.dropped = max(l.archived, below), max(l.dropped, below)
	}
}

// dropEmptied deletes the stream of the outgoing epoch if all of its records were already dropped.
// Otherwise each takeover would leave an empty stream behind.
func (l *nodeLog) dropEmptied(out *Out) {
	if l.activated != 0 && l.stored.label(l.activated) == nil {
		out.Trims = append(out.Trims, Trim{Log: l.id, Label: l.activated, Whole: true})
	}
}

// forgetDamage clears the damage up to the given archived-through LSN, because the archive has
// those records.
func (l *nodeLog) forgetDamage(archived LSN) {
	kept := l.damaged[:0]
	for _, d := range l.damaged {
		if d.To > archived {
			kept = append(kept, d)
		}
	}
	l.damaged = kept
}
