package protocol

import (
	"cmp"
	"slices"
)

// This file restores the damaged records of a log from the log's other nodes (D4). See
// shard_damage.go for the rules.

// repairState tracks the repair of one damaged log. It is not persistent.
type repairState struct {
	last, next  Time                // when a request was last sent, and when the next one is due
	pause       Time                // between requests
	turn        int                 // selects the peer that is asked next
	peerHighest map[Incarnation]LSN // the highest LSN that each peer has reported since the loss
}

// Want is a request that the driver should make to repair a damaged log.
type Want struct {
	Log LogID
	// Record, if true, asks the driver to read the log's metadata and pass it to Shard.Recorded.
	// Any open of the log waits until the driver has done so.
	Record bool
	// Read is the request to make if the Record field is false. The driver sends it to Peer and
	// passes the reply to Shard.Repair.
	Read Read
	Peer Incarnation
}

const (
	// repairPause is the initial pause before a request is retried. It doubles with each attempt,
	// up to maxRepairPause. If the node has every record that it knows to be committed, the limit
	// is idleRepairPause instead.
	repairPause     = 200 * Millisecond
	maxRepairPause  = 30_000 * Millisecond
	idleRepairPause = 600_000 * Millisecond
	// repairBytes bounds the size of one reply, so that repairs leave disk bandwidth for appends.
	repairBytes = 256 << 10
)

// Wants returns the repair requests that are due. It first lists the lookups for which a client is
// waiting, and then adds other requests until the list reaches the given limit. The driver performs
// the requests outside the shard's thread and need not report failures.
func (s *Shard) Wants(now Time, limit int, out *Out) (wants []Want) {
	for _, log := range s.awaited {
		l, m := s.logs[log], s.repairs[log]
		if l != nil && m != nil && l.unsure && (now >= m.next || now-m.last >= repairPause) {
			m.wait(now)
			wants = append(wants, Want{Log: log, Record: true})
		}
	}
	s.awaited = s.awaited[:0]
	if len(s.repairs) == 0 {
		return wants
	}
	var due []*nodeLog
	for log, m := range s.repairs {
		switch l := s.logs[log]; {
		case l == nil || l.deleted || !l.isDamaged():
			delete(s.repairs, log)
		case now >= m.next:
			due = append(due, l)
		}
	}
	slices.SortFunc(due, func(a, b *nodeLog) int { return cmp.Compare(a.id, b.id) })
	for _, l := range due {
		if len(wants) >= limit {
			break
		}
		if w, ok := s.want(now, l, out); ok {
			wants = append(wants, w)
		}
	}
	return wants
}

func (m *repairState) wait(now Time) {
	m.last = now
	m.pause = min(max(repairPause, 2*m.pause), idleRepairPause)
	m.next = now + min(m.pause, maxRepairPause)
}

// idle lengthens the pause that the wait method has set.
func (m *repairState) idle(now Time) {
	m.next = now + m.pause
}

func (s *Shard) want(now Time, l *nodeLog, out *Out) (Want, bool) {
	m := s.repairs[l.id]
	m.wait(now)
	if l.unsure {
		return Want{Log: l.id, Record: true}, true
	}
	// Records stored in this batch clear their damage only in a later batch, because the state
	// value may become durable before the records (D4).
	if !slices.Contains(s.repaired, l) && l.pruneDamage() {
		s.markDirtyLazily(l, out)
		if !l.isDamaged() {
			return Want{}, false
		}
	}
	read := Read{Log: l.id, From: max(l.watermark, l.archived) + 1, To: MaxLSN, MaxBytes: repairBytes}
	if missing := l.missingDamage(); len(missing) > 0 {
		read.From = missing[0].From
		if l.doubt == 0 {
			read.To = missing[0].To
		}
	} else {
		m.idle(now)
	}
	peers := slices.DeleteFunc(slices.Clone(l.settings.Peers), func(p Incarnation) bool { return p == s.incarnation })
	if len(peers) == 0 {
		return Want{}, false
	}
	m.turn++
	return Want{Log: l.id, Read: read, Peer: peers[m.turn%len(peers)]}, true
}

// Repair takes a peer's reply to an ordinary read and uses it to restore damaged records (D4). It
// stores only committed records and returns how many it stored.
func (s *Shard) Repair(now Time, r *ReadReply, out *Out) (stored int) {
	l := s.logs[r.Log]
	if l == nil || l.deleted || l.unsure || r.Status != StatusOK || !r.wellFormed() ||
		!slices.Contains(l.settings.Peers, r.Incarnation) {
		return 0
	}
	if r.Activated != 0 && r.Activated <= l.activated && l.raiseWatermark(r.shown(s.rules)) {
		s.markDirtyLazily(l, out) // the peer's watermark is usable because our history covers its epoch (P8)
	}
	s.boundDoubt(l, r)
	if r.ArchivedThrough > max(l.archived, l.peerArchived) {
		// The peers may have dropped the records that are damaged here. In that case only a listing
		// of the archive can clear the damage; see Behind.
		l.peerArchived = r.ArchivedThrough
		s.touch(l)
	}
	if s.space != SpaceFree {
		return 0
	}
	for i := range r.Records {
		rec := &r.Records[i]
		if rec.LSN <= r.CLSN && l.lacks(rec) {
			s.put(now, l, rec, out)
			stored++
		}
	}
	if m := s.repairs[l.id]; m != nil && stored > 0 {
		m.next, m.pause = now, 0
	}
	return stored
}

// suspects reports whether x is damaged or in doubt here.
func (l *nodeLog) suspects(x LSN) bool {
	_, damaged := rangeAt(l.damaged, x)
	return damaged || l.doubt != 0 && x >= l.doubt
}

// lacks reports whether a committed record is damaged or in doubt here and has no good copy.
func (l *nodeLog) lacks(rec *Record) bool {
	x := rec.LSN
	if !l.suspects(x) {
		return false
	}
	if _, lost := rangeAt(l.lost, x); lost || x <= l.archived || x > MaxLSN || rec.Label == 0 ||
		rec.Label > l.promised || l.history.Void(rec.Label, x) || rec.SegStart == 0 || rec.SegStart > x ||
		len(rec.Data) > MaxRecordBytes {
		return false
	}
	if _, held := l.stored.best(x); held && x <= l.watermark {
		return false
	}
	runs := l.stored.label(rec.Label)
	return runs == nil || !runs.has(x) && runs.fits(x, rec.SegStart, rec.SegOff, EncodedSize(len(rec.Data)))
}

// put stores one record that was received from another node.
func (s *Shard) put(now Time, l *nodeLog, rec *Record, out *Out) {
	l.stored.ensure(rec.Label).add(rec.LSN, rec.SegStart, rec.SegOff, EncodedSize(len(rec.Data)))
	out.Runs = append(out.Runs, Run{Log: l.id, Label: rec.Label, SegStart: rec.SegStart, SegOff: rec.SegOff,
		First: rec.LSN, Count: 1, Block: AppendRecord(nil, rec.Data, rec.More)})
	s.touch(l)
	s.noteRepaired(l)
	if l.oldest == 0 {
		l.oldest = now
	}
	if !l.settings.Memory {
		out.NeedForce = true
	}
}

// noteRepaired records that this batch stores records for l, if l is damaged.
func (s *Shard) noteRepaired(l *nodeLog) {
	if l.isDamaged() && !slices.Contains(s.repaired, l) {
		s.repaired = append(s.repaired, l)
	}
}
