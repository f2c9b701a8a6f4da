package protocol

import (
	"math"
	"slices"
)

// A log leaves a shard in two ways: it moves to other nodes, or it is handed over to another shard
// of this node.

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
	s.setLeft(l, true)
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
func (s *Shard) restoreLeft(l *nodeLog) {
	s.setLeft(l, len(l.settings.Peers) > 0 && !slices.Contains(l.settings.Peers, s.incarnation) && len(l.stored) == 0)
}

// setLeft is the only writer of l.left, so that Shard.left stays true.
func (s *Shard) setLeft(l *nodeLog, left bool) {
	switch {
	case left && !l.left:
		s.left++
	case !left && l.left:
		s.left--
	}
	l.left = left
}

// CountLeft returns how many of the logs in Count have moved to other nodes.
func (s *Shard) CountLeft() int { return s.left }

// dropAll drops every copy of the log, and forgets the damage to those copies.
func (l *nodeLog) dropAll(out *Out) {
	for i := range l.stored {
		out.Trims = append(out.Trims, Trim{Log: l.id, Label: l.stored[i].label, Whole: true})
	}
	l.stored, l.damaged, l.oldest, l.doubt = nil, nil, 0, 0
}

// Portable is a copy of a log's state and index, on its way to another shard of the same node. It
// lists what a restart would find: the copies above Dropped.
type Portable struct {
	log     nodeLog
	Epoch   Epoch // promised and activated
	Dropped LSN
	Held    []Extent
}

// Copied lists, by label, the LSNs that were copied to another shard.
type Copied map[Epoch][]Range

// Add notes one copy.
func (c Copied) Add(label Epoch, lsn LSN) {
	rs := c[label]
	if n := len(rs); n > 0 && rs[n-1].To+1 == lsn {
		rs[n-1].To = lsn
		return
	}
	c[label] = withRange(rs, Range{lsn, lsn})
}

// Lacks returns the copies of p that c does not list.
func (c Copied) Lacks(p *Portable) (lacking []Extent) {
	for _, e := range p.Held {
		for _, r := range without([]Range{{e.From, e.To}}, c[e.Label]) {
			lacking = append(lacking, Extent{r.From, r.To, e.Label})
		}
	}
	return lacking
}

// Exportable reports whether a log may change shards now. A damaged log may not, because its doubt
// refers to the losses of this shard. Nor may one in the middle of a takeover, which is about to
// void copies.
func (s *Shard) Exportable(log LogID) bool {
	l := s.logs[log]
	return l != nil && !l.deleted && !l.left && l.activated != 0 && l.promised == l.activated && !l.isDamaged()
}

// Export returns a Portable, or nil if the log is not Exportable.
func (s *Shard) Export(log LogID) *Portable {
	if !s.Exportable(log) {
		return nil
	}
	l := s.logs[log]
	p := &Portable{log: *l, Epoch: l.activated, Dropped: l.dropped}
	c := &p.log
	c.dirty, c.touched, c.load, c.damaged, c.stored = false, false, 0, nil, slices.Clone(l.stored)
	for i := range c.stored {
		c.stored[i].runs = slices.Clone(c.stored[i].runs)
	}
	c.stored.dropThrough(c.dropped)
	p.Held, _ = c.stored.extents(0, math.MaxInt)
	return p
}

// StateOf returns the state value that this shard must store before it imports a log. The value
// names this shard's last loss, which the log was not part of. A restart would otherwise put the
// log in doubt.
func (s *Shard) StateOf(p *Portable) []byte {
	p.log.loss = s.loss
	return p.log.encodeState(nil)
}

// Import adds a log whose records and state value the driver has stored.
func (s *Shard) Import(p *Portable) {
	l := &p.log
	s.logs[l.id] = l
	s.addPeers(l)
	s.touch(l)
}

// Cede forgets a log that another shard of the node stores durably. The driver deletes its records
// in the same commit, and passes no further request for it to this shard.
func (s *Shard) Cede(log LogID, out *Out) {
	if l := s.logs[log]; l != nil {
		s.dirty = slices.DeleteFunc(s.dirty, func(d *nodeLog) bool { return d == l })
		s.forget(l, out)
		out.NeedForce = true
	}
}

// AppendLoad is what an append adds to its log's load besides its bytes: a block of the disk.
const AppendLoad = 4 << 10

// Loads visits the logs that have stored records since the last call, with the load that these have
// caused, in bytes. The first call starts the counting.
func (s *Shard) Loads(visit func(log LogID, load uint64)) {
	for _, l := range s.loaded {
		if s.logs[l.id] == l {
			visit(l.id, l.load)
		}
		l.load = 0
	}
	clear(s.loaded)
	s.loaded, s.weighs = s.loaded[:0], true
}

func (s *Shard) weigh(l *nodeLog, m *Append) {
	if !s.weighs {
		return
	}
	if l.load == 0 {
		s.loaded = append(s.loaded, l)
	}
	l.load += AppendLoad + uint64(len(m.Block))
}
