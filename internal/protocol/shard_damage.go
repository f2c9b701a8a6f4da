package protocol

import (
	"slices"
	"sort"
)

// Damage: what a node does about records and state values that its disk has lost (P3). The node
// keeps serving. It answers "unknown" for everything that the loss may have hit, and restores its
// copies from the log's other nodes. Six rules, and what is lost without them:
//
//	D1  A loss at the end has no upper bound. A node that may have lost its latest writes answers
//	    "unknown" for every LSN above archived-through that it does not hold, including LSNs above
//	    everything that it can still see: it may have acknowledged them. If it called them absent,
//	    its answer would outvote the copies of a node that is down, and their LSNs would be assigned
//	    again.
//	D2  A promise that may be lost is looked up. The log's record names an epoch at least as high as
//	    any that this node can have promised, because a token is on record before the first message
//	    of its open is sent. The node takes part in nothing until it has read the record. Otherwise
//	    a fenced writer could still commit.
//	D3  Doubt ends with an epoch younger than the loss: one above `before`, the highest epoch under
//	    which this node can have acknowledged anything before it. See relieve.
//	D4  Only committed records are restored from other nodes, under the label that they have there.
//	    Committed records may be served as they are (P8). They are stored first, and leave the
//	    damage list with a later commit.
//	D5  A node that may have forgotten whole logs reads the records of all logs, and takes those back
//	    that name it as a member. If it waited for somebody to open them, the copies of an idle log
//	    would be lost one after another, by damage that lies months apart.
//	D6  A node takes no part in an open that would leave it in doubt, and takes part in the next. If
//	    fewer than Qr nodes of the new ensemble could tell where the log ends, it could never be
//	    opened again. A refusal is safe: to the opener it is a lost message.

// RestoreLoss sets the name of the store's last loss whose extent is unknown; 0 means none. Call it
// before Restore. A log whose state value does not name that loss may lack its latest writes,
// including a younger state value. So may logs that the shard no longer knows.
func (s *Shard) RestoreLoss(name uint32) { s.loss, s.forgot = name, s.forgot || name != 0 }

// Forgot notes that the node may have held logs that this shard does not know. Another shard of the
// node has lost something, and a log that no shard knows can be assigned to any of them.
func (s *Shard) Forgot() { s.forgot = true }

// RestoreLostState notes that the newest state value of a log is lost or unreadable. An older one
// may have been restored. Call it before the log's records are restored.
func (s *Shard) RestoreLostState(log LogID) {
	l := s.logs[log]
	if l == nil {
		l = &nodeLog{id: log}
		s.logs[log] = l
		s.blank++
	}
	s.suspect(l)
	s.write(l) // the store does not report the loss again
}

// RestoreLostRecords notes that the store may have lost the records r of a log under one label.
// r.To is MaxLSN if nobody knows how many there were.
func (s *Shard) RestoreLostRecords(log LogID, label Epoch, r Range) {
	l := s.logs[log]
	if l == nil || l.deleted {
		return
	}
	r.To = min(r.To, l.history.VoidFrom(label)-1)
	r.From = max(r.From, l.archived+1)
	switch {
	case r.From > r.To:
		return
	case r.To < MaxLSN:
		s.RestoreDamage(log, r)
	default:
		if l.doubt == 0 || r.From < l.doubt {
			l.doubt = r.From
		}
		l.before = max(l.before, l.promised)
	}
	s.write(l)
}

// Misses reports whether an unreadable record is missing from the log: it is not archived, not
// void, and not recorded as lost.
func (s *Shard) Misses(log LogID, label Epoch, lsn LSN) bool {
	l := s.logs[log]
	if l == nil {
		return false
	}
	_, lost := rangeAt(l.lost, lsn)
	return !lost && lsn > l.archived && !l.history.Void(label, lsn)
}

// write queues the log's state value for the next batch.
func (s *Shard) write(l *nodeLog) {
	if !l.dirty {
		l.dirty = true
		s.dirty = append(s.dirty, l)
	}
}

// suspect marks everything that the node may have written last as in doubt, including its promise.
func (s *Shard) suspect(l *nodeLog) {
	l.loss = s.loss
	if l.deleted {
		return // whatever is lost, the log is gone
	}
	l.unsure = !Mutated(s.rules.KeepForgottenPromise)
	l.before = max(l.before, l.promised)
	if l.doubt == 0 {
		l.doubt = l.archived + 1
	}
	s.hurts(l)
}

func (l *nodeLog) damagedNow() bool { return l.unsure || l.doubt != 0 || len(l.damaged) > 0 }

func (s *Shard) hurts(l *nodeLog) {
	if s.hurt == nil {
		s.hurt = make(map[LogID]*mending)
	}
	if s.hurt[l.id] == nil {
		s.hurt[l.id] = &mending{heard: make(map[Incarnation]LSN)}
	}
}

// await queues a lookup of the log's record, which a request is waiting for.
func (s *Shard) await(l *nodeLog) {
	s.hurts(l)
	if !slices.Contains(s.awaited, l.id) {
		s.awaited = append(s.awaited, l.id)
	}
}

// unknown initializes a log that the shard does not know. If the shard may have forgotten logs, it
// may have held all of this one.
func (s *Shard) unknown(l *nodeLog) {
	if s.forgot && !Mutated(s.rules.DoubtIsAbsent) {
		l.unsure, l.doubt, l.loss = true, 1, s.loss
		s.hurts(l)
	}
}

// Begins passes on what a Gate has read about a log. The driver calls it before Gate.Found. If the
// record names no installed epoch, nobody had written to the log when the read began, so this node
// has lost nothing of it. Without this rule, a node that has forgotten logs would be in doubt about
// logs that are created after the loss, too: when it reads the record again for itself, the first
// epoch may already be installed.
func (s *Shard) Begins(log LogID, r OnRecord, out *Out) {
	if !s.forgot || r.State != RecordLive || !r.New {
		return
	}
	if s.logs[log] == nil {
		l := s.meet(log, false)
		if l == nil {
			return
		}
		s.unknown(l)
	}
	s.Recorded(log, Recorded{Epoch: r.Epoch, Nonce: r.Nonce}, out)
}

// damagedAbove lists, in ascending order, the LSNs above floor for which this node cannot say
// whether it held a record.
func (l *nodeLog) damagedAbove(floor LSN, rules Rules) []Range {
	var out []Range
	open := l.doubt != 0 && !Mutated(rules.DoubtIsAbsent)
	for _, d := range l.damaged {
		if d.To > floor && !(open && d.From >= l.doubt) {
			out = append(out, Range{max(d.From, floor+1), d.To})
		}
	}
	if open {
		from := max(l.doubt, floor+1)
		if n := len(out); n > 0 && out[n-1].To >= from {
			out[n-1].To = MaxLSN
		} else {
			out = append(out, Range{from, MaxLSN})
		}
	}
	return out
}

// relieve ends damage and doubt from start upward when the node activates an epoch younger than
// them (D3).
//
// Why this is safe: everything that this node acknowledged before the loss has an epoch at or below
// l.before. The open of the younger epoch decided the log's tail while this node answered
// "unknown", so without relying on it. Since then, every record of the log in [start, ∞) is on a
// write quorum under the young label, and everything newer belongs to that epoch or a later one. If
// this node is in such a quorum, it acknowledged the record after the loss and holds it. If not,
// "absent" is the correct answer.
//
// Damage below start remains. Those LSNs are committed, so a copy can be missing, but never absent.
func (l *nodeLog) relieve(epoch Epoch, start LSN, rules Rules) {
	if epoch <= l.before && !Mutated(rules.DoubtEndsAtOnce) {
		return
	}
	if l.doubt != 0 && l.doubt < start {
		l.addDamage(Range{l.doubt, start - 1})
	}
	l.doubt = 0
	kept := l.damaged[:0]
	for _, d := range l.damaged {
		if d.From < start {
			kept = append(kept, Range{d.From, min(d.To, start-1)})
		}
	}
	l.damaged = kept
}

// addDamage adds a range to l.damaged, which stays ascending and disjoint, so damage that is found
// again at every start remains one entry. If the list is full, the range is merged with its
// neighbour, including the gap between them. That is safe: the node may answer "unknown" for too
// many LSNs, but must never call a lost record absent.
func (l *nodeLog) addDamage(r Range) {
	d := l.damaged
	i := sort.Search(len(d), func(i int) bool { return d[i].To+1 >= r.From })
	if i < len(d) && d[i].From > r.To+1 && len(d) == MaxExtents {
		d[i].From = r.From
		return
	}
	if i == len(d) && len(d) == MaxExtents {
		d[i-1].To = r.To
		return
	}
	l.damaged = withRange(d, r)
}

// missingDamage lists the LSNs that are damaged or in doubt, known to be committed, not archived,
// and not held.
func (l *nodeLog) missingDamage() []Range {
	if l.clsn <= l.archived {
		return nil
	}
	missing := without(l.held.missing(l.archived, l.clsn), l.lost)
	suspects := slices.Clone(l.damaged)
	if l.doubt != 0 {
		suspects = joined(append(suspects, Range{l.doubt, MaxLSN}))
	}
	var out []Range
	for _, m := range missing {
		i := sort.Search(len(suspects), func(i int) bool { return suspects[i].To >= m.From })
		for ; i < len(suspects) && suspects[i].From <= m.To; i++ {
			out = append(out, Range{max(m.From, suspects[i].From), min(m.To, suspects[i].To)})
		}
	}
	return out
}

// settle removes from the damage what is archived, or committed and held again. It reports whether
// anything changed.
func (l *nodeLog) settle() bool {
	missing := l.missingDamage()
	known := max(l.clsn, l.archived)
	damaged := make([]Range, 0, len(l.damaged)+1)
	for _, m := range missing {
		if l.doubt == 0 || m.From < l.doubt {
			damaged = append(damaged, m)
		}
	}
	for _, d := range l.damaged {
		if d.To > known {
			damaged = append(damaged, Range{max(d.From, known+1), d.To})
		}
	}
	damaged = joined(damaged)
	doubt := l.doubt
	if doubt != 0 {
		doubt = max(doubt, known+1)
		for _, m := range missing {
			if m.To >= l.doubt {
				doubt = min(doubt, max(m.From, l.doubt))
			}
		}
	}
	if len(damaged) > MaxExtents || doubt == l.doubt && slices.Equal(damaged, l.damaged) {
		return false
	}
	l.damaged, l.doubt = damaged, doubt
	return true
}

// Recorded is what the log's record says, for a node that has lost its state value.
type Recorded struct {
	Epoch Epoch // the highest epoch ever assigned
	Nonce Nonce // of the open that was assigned Epoch
	// Installed is the activation of the last epoch that was installed, as its opener would send
	// it; nil if no epoch was ever installed.
	Installed *Activate
	Deleted   bool
	Missing   bool // no log has the id
}

// Recorded restores a lost state value (D2). The log's record names an epoch at least as high as
// any that this node has promised, and the last activation. The record must have been read after
// the store was opened: an older one may lack an epoch that the node promised just before the loss.
func (s *Shard) Recorded(log LogID, r Recorded, out *Out) {
	l := s.logs[log]
	if l == nil {
		l = s.recall(log, &r)
	}
	if l == nil || !l.unsure || l.deleted {
		return
	}
	if m := s.hurt[log]; m != nil {
		m.next, m.pause = 0, 0
	}
	switch {
	case r.Missing:
		if l.activated == 0 && len(l.held) == 0 && !l.dirty {
			// Nobody holds a token of such a log. If the id is claimed later, the record is read
			// again then.
			s.forget(l, out)
		}
		return
	case r.Deleted:
		s.empty(l, out)
		return
	}
	l.unsure = false
	if r.Epoch >= l.promised {
		l.promised, l.nonce = r.Epoch, r.Nonce
	}
	l.before = l.promised
	switch a := r.Installed; {
	case a == nil:
		l.doubt, l.damaged = 0, nil // nobody has ever written to it
	case a.Epoch > l.activated && (l.activated != 0 || slices.Contains(a.Settings.Peers, s.inc)):
		s.adopt(l, a, out)
	}
	s.mark(l, out)
}

// recall makes the state of a log that this node has forgotten and whose record names it as a
// member (D5); nil for any other.
func (s *Shard) recall(log LogID, r *Recorded) *nodeLog {
	if !s.forgot || Mutated(s.rules.DoubtIsAbsent) || r.Installed == nil || !slices.Contains(r.Installed.Settings.Peers, s.inc) {
		return nil
	}
	l := s.meet(log, false)
	if l != nil {
		s.unknown(l)
	}
	return l
}

// staysOut reports whether this node must refuse an open because the open began before the node's
// loss was looked up (D6). It may have acknowledged records of this very open and lost them. So it
// would remain in doubt after the activation (D3), and could not tell the next open where the log
// ends. Damage of records that are known to be committed does not matter: the log does not end there.
func (l *nodeLog) staysOut(epoch Epoch, rules Rules) bool {
	n := len(l.damaged)
	tail := l.doubt != 0 || n > 0 && l.damaged[n-1].To > l.committed()
	return tail && epoch <= l.before && !Mutated(rules.DoubtIsAbsent)
}

// boundByEnd ends the doubt about a log that its writer has closed: another node knows the first LSN that
// the writer never assigned. What this node acknowledged before the loss was under an epoch at or
// below l.before. If that is the epoch of the closed writer, there is nothing from its end on. If it
// is a younger one, its open may have repaired records there.
func (l *nodeLog) boundByEnd(r *ReadReply) bool {
	if r.End == 0 || r.End > MaxLSN || r.Activated != l.activated || l.before > l.activated {
		return false
	}
	if l.doubt != 0 && l.doubt < r.End {
		l.addDamage(Range{l.doubt, r.End - 1})
	}
	l.doubt, l.end = 0, r.End // this node can tell the next one
	kept := l.damaged[:0]
	for _, d := range l.damaged {
		if d.From < r.End {
			kept = append(kept, Range{d.From, min(d.To, r.End-1)})
		}
	}
	l.damaged = kept
	return true
}

// bound gives a doubt an upper bound once Qr other nodes have said, after the loss, what they hold.
// Let H be the highest LSN that any of them names. Nothing above H was committed at the time of the
// loss: it would be on Qw nodes, and these Qr nodes include at least one of them. So no writer had
// assigned an LSN above H + Window, and this node has acknowledged none. This ends the doubt under
// a live writer, without a takeover.
func (s *Shard) bound(l *nodeLog, r *ReadReply) {
	m := s.hurt[l.id]
	if m == nil || r.Incarnation == s.inc || r.Activated < l.activated {
		return
	}
	if l.boundByEnd(r) {
		clear(m.heard)
		s.write(l)
		return
	}
	if l.doubt == 0 {
		return
	}
	top := max(r.Highest, r.CLSN, r.ArchivedThrough)
	for _, d := range r.Damaged {
		if d.To == MaxLSN {
			return // it is in doubt itself
		}
		top = max(top, d.To)
	}
	m.heard[r.Incarnation] = top
	if need := len(l.settings.Peers) - int(l.settings.Qw) + 1; len(m.heard) < need || l.settings.Qw < 2 {
		return
	}
	for _, t := range m.heard {
		top = max(top, t)
	}
	end := top + LSN(l.settings.Window)
	if Mutated(s.rules.DoubtWithoutWindow) {
		end = top
	}
	if end >= l.doubt && end < MaxLSN {
		l.addDamage(Range{l.doubt, end})
	}
	l.doubt = 0
	clear(m.heard)
	s.write(l)
}
