package protocol

// Forget drops the state of a log about which nobody can ask any more, so that it does not take
// room for ever. There are two kinds.
//
// A log that does not exist: somebody made up an open. After the promise was given, the driver has
// looked for the claim of the id in the metadata, which precedes every token, and found none. Nobody
// relies on the promise. If the id is claimed later, its first open asks for a new one.
//
// A deleted log (R11). Its record stays deleted, and a Gate lets no open and no activation pass
// without reading it. So a late append meets a log that is not activated here, and its writer learns
// of the deletion when it tries to activate. The driver must not call Forget while its Gate holds a
// request of the log: an answer from before the deletion may still let that request pass.
//
// Forget does nothing if the log has anything, or if its promise is not the one that the driver saw.
func (s *Shard) Forget(log LogID, promised Epoch, out *Out) bool {
	l := s.logs[log]
	if l == nil || l.dirty || l.promised != promised || !l.deleted && !l.isBlank() {
		return false // dirty: this batch is about to write the state
	}
	s.forget(l, out)
	return true
}

// isBlank reports whether a promise is all that the node has of the log.
func (l *nodeLog) isBlank() bool {
	return l.activated == 0 && len(l.held) == 0 && !l.damagedNow() && l.archived == 0
}

func (s *Shard) forget(l *nodeLog, out *Out) {
	s.touch(l)
	delete(s.logs, l.id)
	if l.activated == 0 {
		s.blank--
	}
	out.Forgotten = append(out.Forgotten, l.id)
}

// Deleted drops what is held of a log that is deleted, as Drop does: the driver has read of the deletion in the metadata, because the
// node did not hear of it. Nobody can open the log any more, so its promise does not matter.
func (s *Shard) Deleted(log LogID, out *Out) {
	if l := s.logs[log]; l != nil && !l.deleted {
		s.empty(l, out)
	}
}

// drop handles a Drop request. The Gate has checked that the deletion is on record.
func (s *Shard) drop(from Peer, m *Drop, out *Out) {
	l := s.logs[m.Log]
	a := Ack{Log: m.Log, Epoch: m.Epoch, Kind: AckDrop}
	switch {
	case m.Incarnation != s.inc:
		a.Status = StatusWrongIncarnation
	case m.Log == 0 || m.Epoch == 0:
		a.Status = StatusBad
	case l != nil && m.Epoch < l.promised:
		a.Status = StatusFenced
	case l == nil || l.deleted:
		// There is nothing to drop, and the record remembers the deletion.
	default:
		l.promised = m.Epoch
		s.empty(l, out)
	}
	s.ack(from, m.Incarnation, l, a, out)
}

// empty drops all copies of a log. Until Forget, it remembers that the log was deleted, so that late
// appends are refused at once (R11).
func (s *Shard) empty(l *nodeLog, out *Out) {
	l.deleted = true
	for i := range l.held {
		out.Trims = append(out.Trims, Trim{Log: l.id, Label: l.held[i].label, Whole: true})
	}
	l.held, l.damaged, l.oldest = nil, nil, 0
	l.doubt, l.unsure = 0, false
	s.mark(l, out)
}
