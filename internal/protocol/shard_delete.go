package protocol

// Forget deletes the state of a log that is no longer needed, to free its space. It reports whether
// it did so. Two kinds of logs qualify.
//
// The first kind is a log that never existed: the node made a promise in reply to a forged open. A
// real log's ID is claimed in the metadata before any epoch is acquired. If the driver looks for
// that claim after the node has made its promise and finds none, then no writer relies on the
// promise. If the ID is claimed later, the first open obtains a new promise.
//
// The second kind is a deleted log (R11). Its tombstone is permanent, and the Gate reads the
// metadata before it admits an open or activation. A late append therefore gets StatusNotActivated,
// and the writer learns of the deletion when it tries to activate. The driver must not call Forget
// while the Gate holds a request for the log. Otherwise a lookup from before the deletion could
// still admit that request.
//
// Forget acts only if the log is blank or deleted, and only if its promised epoch is still the one
// that the driver passes in.
func (s *Shard) Forget(log LogID, promised Epoch, out *Out) bool {
	l := s.logs[log]
	if l == nil || l.dirty || l.promised != promised || !l.deleted && !l.isBlank() {
		return false // dirty: this batch is about to write the state
	}
	s.forget(l, out)
	return true
}

// isBlank reports whether the node has nothing but a promise for the log.
func (l *nodeLog) isBlank() bool {
	return l.activated == 0 && len(l.stored) == 0 && !l.isDamaged() && l.archived == 0
}

func (s *Shard) forget(l *nodeLog, out *Out) {
	s.touch(l)
	s.setLeft(l, false)
	delete(s.logs, l.id)
	if l.activated == 0 {
		s.blank--
	}
	out.Forgotten = append(out.Forgotten, l.id)
}

// Deleted discards the copies of a deleted log, as a Drop request does. The driver calls it when
// the metadata shows a deletion that the node has missed. The promise no longer matters, because
// the log cannot be opened again.
func (s *Shard) Deleted(log LogID, out *Out) {
	if l := s.logs[log]; l != nil && !l.deleted {
		s.markDeleted(l, out)
	}
}

// drop handles a Drop request. The Gate has checked that the deletion is on record.
func (s *Shard) drop(from Peer, m *Drop, out *Out) {
	l := s.logs[m.Log]
	a := Ack{Log: m.Log, Epoch: m.Epoch, Kind: AckDrop}
	switch {
	case m.Incarnation != s.incarnation:
		a.Status = StatusWrongIncarnation
	case m.Log == 0 || m.Epoch == 0:
		a.Status = StatusBad
	case l != nil && m.Epoch < l.promised:
		a.Status = StatusFenced
	case l == nil || l.deleted:
		// There is nothing to drop, and the metadata records the deletion.
	default:
		l.promised = m.Epoch
		s.markDeleted(l, out)
	}
	s.ack(from, m.Incarnation, l, a, out)
}

// markDeleted drops all copies of a log. The deletion mark stays until Forget, so that late appends
// are refused at once (R11).
func (s *Shard) markDeleted(l *nodeLog, out *Out) {
	l.deleted, l.unsure = true, false
	l.dropAll(out)
	s.markDirty(l, out)
}
