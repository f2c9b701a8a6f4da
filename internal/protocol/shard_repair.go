package protocol

import (
	"cmp"
	"slices"
)

// Repair of damaged logs (D4): what a node asks its log's other nodes for, and what it does with their
// answers. shard_damage.go has the rules.

// mending is the state of one damaged log's repair. It is not persistent.
type mending struct {
	last, next Time                // when a request was last sent, and when the next one is due
	pause      Time                // between requests
	turn       int                 // selects the peer that is asked next
	heard      map[Incarnation]LSN // by peer: the highest LSN it named after the loss
}

// Want is a request that the driver should make to repair a damaged log.
type Want struct {
	Log LogID
	// Record asks for the log's record, which goes to Recorded. Opens of the log wait for it.
	Record bool
	// Otherwise, Read goes to one of the log's other nodes, Peer, and the answer to Mend.
	Read Read
	Peer Incarnation
}

const (
	// mendPause is how long a node waits before it asks again for something it did not get. The
	// pause doubles with each attempt, up to maxMendPause, or up to idleMendPause if no record
	// known to be committed is missing.
	mendPause     = 200 * Millisecond
	maxMendPause  = 30_000 * Millisecond
	idleMendPause = 600_000 * Millisecond
	// mendBytes bounds the records of one answer, so that repairs leave disk bandwidth to appends.
	mendBytes = 256 << 10
)

// Wants returns at most limit requests that are due now. Lookups that a client waits for come
// first. The driver makes them off the shard's thread; it does not have to report failures.
func (s *Shard) Wants(now Time, limit int, out *Out) (wants []Want) {
	for _, log := range s.awaited {
		l, m := s.logs[log], s.hurt[log]
		if l != nil && m != nil && l.unsure && (now >= m.next || now-m.last >= mendPause) {
			m.wait(now)
			wants = append(wants, Want{Log: log, Record: true})
		}
	}
	s.awaited = s.awaited[:0]
	if len(s.hurt) == 0 {
		return wants
	}
	var due []*nodeLog
	for log, m := range s.hurt {
		switch l := s.logs[log]; {
		case l == nil || l.deleted || !l.damagedNow():
			delete(s.hurt, log)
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

func (m *mending) wait(now Time) {
	m.last = now
	m.pause = max(mendPause, 2*m.pause)
	m.next = now + min(m.pause, maxMendPause)
}

// idle prolongs the pause that wait has set.
func (m *mending) idle(now Time) {
	m.pause = min(m.pause, idleMendPause)
	m.next = now + m.pause
}

func (s *Shard) want(now Time, l *nodeLog, out *Out) (Want, bool) {
	m := s.hurt[l.id]
	m.wait(now)
	if l.unsure {
		return Want{Log: l.id, Record: true}, true
	}
	// Records stored in this batch count only from the next batch on: the state value may become
	// durable before the records (D4).
	if !slices.Contains(s.mended, l) && l.settle() {
		s.markLazily(l, out)
		if !l.damagedNow() {
			return Want{}, false
		}
	}
	read := Read{Log: l.id, From: max(l.clsn, l.archived) + 1, To: MaxLSN, MaxBytes: mendBytes}
	if missing := l.missingDamage(); len(missing) > 0 {
		read.From = missing[0].From
		if l.doubt == 0 {
			read.To = missing[0].To
		}
	} else {
		m.idle(now)
	}
	peers := slices.DeleteFunc(slices.Clone(l.settings.Peers), func(p Incarnation) bool { return p == s.inc })
	if len(peers) == 0 {
		return Want{}, false
	}
	m.turn++
	return Want{Log: l.id, Read: read, Peer: peers[m.turn%len(peers)]}, true
}

// Mend replaces damaged records by committed ones that another node of the log has sent in answer
// to an ordinary read (D4). It returns how many it stored.
func (s *Shard) Mend(now Time, r *ReadReply, out *Out) (stored int) {
	l := s.logs[r.Log]
	if l == nil || l.deleted || l.unsure || r.Status != StatusOK || r.CLSN > MaxLSN ||
		!slices.Contains(l.settings.Peers, r.Incarnation) {
		return 0
	}
	if r.Activated != 0 && r.Activated <= l.activated && l.raiseCLSN(r.CLSN) {
		s.markLazily(l, out) // a watermark from elsewhere, and the history up to its epoch: P8
	}
	s.bound(l, r)
	if r.ArchivedThrough > max(l.archived, l.elsewhere) {
		// The other nodes may have dropped what is damaged here, and then only a look at the store
		// ends the damage; see behind.
		l.elsewhere = r.ArchivedThrough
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
	if m := s.hurt[l.id]; m != nil && stored > 0 {
		m.next, m.pause = now, 0
	}
	return stored
}

// lacks reports whether a committed record is damaged or in doubt here and has no good copy.
func (l *nodeLog) lacks(rec *Record) bool {
	x := rec.LSN
	if _, damaged := rangeAt(l.damaged, x); !damaged && (l.doubt == 0 || x < l.doubt) {
		return false
	}
	if _, lost := rangeAt(l.lost, x); lost || x <= l.archived || x > MaxLSN || rec.Label == 0 ||
		l.history.Void(rec.Label, x) || rec.SegStart == 0 || rec.SegStart > x || len(rec.Data) > MaxRecordBytes {
		return false
	}
	if _, held := l.held.best(x); held && x <= l.clsn {
		return false
	}
	runs := l.held.label(rec.Label)
	return runs == nil || !runs.has(x) && runs.fits(x, rec.SegStart, rec.SegOff, EncodedSize(len(rec.Data)))
}

// put stores one record that was received from another node.
func (s *Shard) put(now Time, l *nodeLog, rec *Record, out *Out) {
	l.held.ensure(rec.Label).add(rec.LSN, rec.SegStart, rec.SegOff, EncodedSize(len(rec.Data)))
	from := len(out.heads)
	out.heads = appendStoredHead(out.heads, rec.LSN, rec.SegStart, rec.SegOff, 0, rec.More)
	head := out.heads[from:len(out.heads):len(out.heads)]
	out.Records = append(out.Records, RecordWrite{l.id, rec.Label, rec.LSN, head, rec.Data})
	s.touch(l)
	s.stores(l)
	if l.oldest == 0 {
		l.oldest = now
	}
	if !l.settings.Memory {
		out.NeedForce = true
	}
}

// stores notes that this batch contains records of a damaged log.
func (s *Shard) stores(l *nodeLog) {
	if l.damagedNow() && !slices.Contains(s.mended, l) {
		s.mended = append(s.mended, l)
	}
}
