package protocol

// maxRefs bounds the number of records in one reply.
const maxRefs = 4096

// fetch handles a recovery read (P2). If From is zero, the read starts after the last LSN that this
// node knows to be committed.
func (s *Shard) fetch(from Peer, m *Fetch, out *Out) {
	l := s.logs[m.Log]
	r := &FetchReply{Log: m.Log, Epoch: m.Epoch, Req: m.Req, Incarnation: s.incarnation, From: m.From, Through: m.To}
	ro := ReplyOut{To: from, Msg: r, Log: m.Log, MaxBytes: int(m.MaxBytes)}
	switch {
	case m.Incarnation != s.incarnation && !Mutated(s.rules.WrongIncarnationAnswers):
		r.Status = StatusWrongIncarnation
	case l == nil:
		r.Status = StatusNotPromised
	case l.promised > m.Epoch:
		r.Status = StatusFenced
	case l.deleted:
		r.Status = StatusDeleted
	case l.unsure || l.left && m.Epoch == l.activated:
		r.Status = StatusUnavailable
	case l.promised < m.Epoch && !Mutated(s.rules.FetchWithoutPromise) && !Mutated(s.rules.ReadWithoutFence):
		r.Status = StatusNotPromised
	case m.From > m.To || m.To == 0 || m.To > MaxLSN:
		r.Status = StatusBad
	default:
		r.ArchivedThrough = l.archived
		if r.From == 0 {
			r.From = l.committed() + 1
		}
		if r.From <= r.Through {
			ro.Refs, r.Through = l.refs(r.From, m.To, m.Label)
			r.Damaged = l.damagedAbove(r.From-1, s.rules)
		}
	}
	if l != nil {
		r.Promised = l.promised
	}
	if Mutated(s.rules.WrongIncarnationAnswers) {
		r.Incarnation = m.Incarnation
	}
	out.Replies = append(out.Replies, ro)
}

// read handles a hot read. Unless the read is raw, it returns only committed, non-void records, so
// a reader can serve them without asking another node. This relies on two rules: activation removes
// void copies (H8), and the node accepts watermarks only in the activated epoch (H9).
func (s *Shard) read(from Peer, m *Read, out *Out) {
	l := s.logs[m.Log]
	r := &ReadReply{Log: m.Log, Req: m.Req, Incarnation: s.incarnation, From: m.From}
	ro := ReplyOut{To: from, Msg: r, Log: m.Log, MaxBytes: int(m.MaxBytes)}
	if l != nil && l.deleted {
		r.Status = StatusDeleted
	} else if l == nil && s.forgot && !Mutated(s.rules.DoubtIsAbsent) {
		r.Damaged = []Range{{1, MaxLSN}} // the node may have lost the whole log
	} else if l != nil {
		if m.Syncs() {
			s.sync(l, out)
		}
		watermark := l.readable()
		if m.Raw {
			watermark = l.watermark // a SyncRequest asks what is durable
		}
		r.Activated, r.Start, r.CLSN, r.ArchivedThrough = l.activated, l.start, watermark, l.archived
		r.Highest, r.HighestLabel = l.stored.highest()
		r.End = l.end
		r.Uncommitted, _ = l.stored.extents(watermark, MaxExtents)
		r.Damaged = l.damagedAbove(watermark, s.rules) // a reader that counts copies must not treat these as absent
		if m.From > 0 {
			r.Through = min(m.To, watermark)
			if m.Raw {
				r.Through = min(m.To, MaxLSN)
			}
			if m.From <= r.Through {
				ro.Refs, r.Through = l.refs(m.From, r.Through, 0)
				r.Damaged = l.damagedAbove(min(m.From-1, watermark), s.rules)
			}
		}
	}
	out.Replies = append(out.Replies, ro)
}

// refs lists the copies in [from, to] with the given label. Label 0 selects the highest label of
// each LSN. The second result is the LSN up to which the list is complete.
func (l *nodeLog) refs(from, to LSN, label Epoch) ([]Ref, LSN) {
	top, _ := l.stored.highest()
	through := to
	to = min(to, top)
	var out []Ref
	for x := from; x <= to; x++ {
		e, ok := label, false
		if label == 0 {
			e, ok = l.stored.best(x)
		} else if lr := l.stored.label(label); lr != nil {
			ok = lr.has(x)
		}
		if !ok {
			if x = l.nextStored(x, label); x > to {
				break
			}
			x-- // the loop's increment lands on the next stored LSN
			continue
		}
		if out == nil {
			out = make([]Ref, 0, min(to-x+1, maxRefs))
		}
		if len(out) == maxRefs {
			return out, x - 1
		}
		out = append(out, Ref{e, x})
	}
	return out, through
}

// nextStored returns the lowest stored LSN above x, or MaxLSN+1. It lets a read skip holes of any
// size.
func (l *nodeLog) nextStored(x LSN, label Epoch) LSN {
	next := MaxLSN + 1
	for i := range l.stored {
		lr := &l.stored[i]
		if label != 0 && lr.label != label {
			continue
		}
		if j := lr.find(x + 1); j < len(lr.runs) {
			next = min(next, max(lr.runs[j].From, x+1))
		}
	}
	return next
}
