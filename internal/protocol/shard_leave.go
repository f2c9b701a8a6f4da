package protocol

import "slices"

// Leave drops all copies of a log that has moved to other nodes (P17), and reports whether it did
// so. The argument is the last installed activation according to the log's metadata. The metadata
// may have been read at any earlier time.
//
// Leave does nothing if that epoch's ensemble includes this node, or if the node has promised a
// later epoch. The later open may be adding this node, and may already count its copies. An open
// that this node has not promised has counted none of them, so old metadata does no harm.
//
// The node activates the installed epoch and keeps the resulting state value until the log is
// deleted. It then looks like a node that has received none of the log's records, so it can join
// the log again like any other node. The new promise fences the earlier writers. The activated
// epoch tells a reader with outdated metadata to read the metadata again. Without it, that reader
// would take the dropped copies for absent and report a tail that is too short.
func (s *Shard) Leave(installed *Activate, out *Out) bool {
	l := s.logs[installed.Log]
	switch {
	case l == nil || l.deleted || l.hasLeft() && l.activated >= installed.Epoch:
		return false
	case l.unsure:
		return false // the node may have forgotten a later promise (D2)
	case slices.Contains(installed.Settings.Peers, s.incarnation):
		return false
	case l.promised > installed.Epoch && !(Mutated(s.rules.LeaveDespitePromise) && l.promised > l.activated):
		return false
	}
	if l.promised < installed.Epoch && !Mutated(s.rules.LeaveSilently) {
		l.promised, l.nonce = installed.Epoch, 0
	}
	if l.activated < installed.Epoch && !Mutated(s.rules.LeaveSilently) {
		s.applyActivation(l, installed, out)
	}
	l.dropAll(out)
	l.left = true
	s.markDirty(l, out)
	return true
}

// HasLeft reports whether the node has left a log. It is cheaper than Log.
func (s *Shard) HasLeft(log LogID) bool {
	l := s.logs[log]
	return l != nil && l.hasLeft()
}

// hasLeft reports whether the log has moved to other nodes, and this node has nothing to do for it.
// A new promise or a loss on the disk ends that state.
func (l *nodeLog) hasLeft() bool {
	return l.left && l.promised == l.activated && !l.deleted && !l.isDamaged()
}

// restoreLeft recognizes, at startup, a log that the node has left. The state value needs no flag
// for this, because it lists the ensemble.
func (l *nodeLog) restoreLeft(self Incarnation) {
	l.left = len(l.settings.Peers) > 0 && !slices.Contains(l.settings.Peers, self) && len(l.stored) == 0
}

// dropAll drops every copy of the log, and forgets the damage to those copies.
func (l *nodeLog) dropAll(out *Out) {
	for i := range l.stored {
		out.Trims = append(out.Trims, Trim{Log: l.id, Label: l.stored[i].label, Whole: true})
	}
	l.stored, l.damaged, l.oldest, l.doubt = nil, nil, 0, 0
}
