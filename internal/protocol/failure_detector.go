package protocol

import "maps"

// Detector considers a node down when its heartbeats stop (P12, paper 4.3). Nodes exchange
// heartbeats whether or not there are clients. The driver reports each heartbeat with Heard and
// gets the result from Living. Wrongly considering a node down costs only an unnecessary PUT to the
// object store.
//
// A Detector is not safe for concurrent use. The Living values that it returns are safe to share.
type Detector struct {
	after Time // a node that is silent for longer is down
	heard map[Incarnation]Time
	// stalled is shared with the latest Living, so a change replaces the map.
	stalled map[Incarnation]LogSet
	changed bool // stalled differs from that of last
	last    *Living
}

// LogSet is an immutable set of logs. Its dynamic type must be comparable.
type LogSet interface {
	Has(LogID) bool
}

// NewDetector returns a Detector that knows no nodes yet. It considers a node down once the node
// has been silent for longer than the given time.
func NewDetector(after Time) *Detector {
	return &Detector{after: after, heard: make(map[Incarnation]Time), last: &Living{}}
}

// Heard notes a heartbeat.
func (d *Detector) Heard(inc Incarnation, now Time) { d.heard[inc] = now }

// HeardOfStalls notes the logs that a node cannot serve although it answers, because their disk
// hangs. For those logs, the node counts as down. Nil means that it serves all its logs.
func (d *Detector) HeardOfStalls(inc Incarnation, logs LogSet) {
	if d.stalled[inc] == logs {
		return
	}
	next := map[Incarnation]LogSet{}
	maps.Copy(next, d.stalled)
	next[inc] = logs
	if logs == nil {
		delete(next, inc)
	}
	d.stalled = next
	d.changed = true
}

// Monitor starts monitoring a node that a log depends on, and reports whether the node was
// previously unknown. A previously unknown node is treated as if it had just sent a heartbeat.
func (d *Detector) Monitor(inc Incarnation, now Time) bool {
	if _, known := d.heard[inc]; known {
		return false
	}
	d.heard[inc] = now
	return true
}

// Silence returns how long a node has been silent. It starts monitoring the node if necessary.
func (d *Detector) Silence(inc Incarnation, now Time) Time {
	d.Monitor(inc, now)
	return now - d.heard[inc]
}

// Stalled tells the Detector that this node has just resumed listening after a gap of the given
// length. The gap does not count towards the other nodes' timeouts.
func (d *Detector) Stalled(gap, now Time) {
	for inc, at := range d.heard {
		d.heard[inc] = max(at, min(at+gap, now))
	}
}

// Living returns the current state of all known nodes. It returns the same pointer until a state
// changes.
func (d *Detector) Living(now Time) *Living {
	changed := d.changed || len(d.heard) != len(d.last.down)
	for inc, at := range d.heard {
		if was, known := d.last.down[inc]; !known || was != (now-at > d.after) {
			changed = true
		}
	}
	if changed {
		down := make(map[Incarnation]bool, len(d.heard))
		for inc, at := range d.heard {
			down[inc] = now-at > d.after
		}
		d.last = &Living{down: down, stalled: d.stalled}
		d.changed = false
	}
	return d.last
}

// Living is an immutable view of which nodes are up. A nil or zero Living knows no nodes.
type Living struct {
	down    map[Incarnation]bool
	stalled map[Incarnation]LogSet
}

// Down reports whether a node is considered down. The result "known" is false if the Detector does
// not monitor the node.
func (l *Living) Down(inc Incarnation) (down, known bool) {
	if l == nil {
		return false, false
	}
	down, known = l.down[inc]
	return down, known
}

// DownFor reports whether a node is down, or has said that it cannot serve the log.
func (l *Living) DownFor(inc Incarnation, log LogID) bool {
	if l == nil {
		return false
	}
	stalled := l.stalled[inc]
	return l.down[inc] || stalled != nil && stalled.Has(log)
}

// Endangered visits each log that one more node failure could stall or damage. A log is endangered
// if at least max(1, N − Qw) of its peers are down (paper 4.3). While all nodes are up, Endangered
// does not examine any logs. The arguments of visit are:
//
//   - rank: this node's position among the log's running nodes
//   - limit: the highest LSN stored here, whether or not it is committed or archived
//   - absent: a fingerprint of the set of nodes that are down
//
// Endangered calls the "unknown" callback for each peer that the Detector does not monitor yet. The
// caller must pass these peers to Detector.Monitor.
func (s *Shard) Endangered(
	living *Living, unknown func(Incarnation), visit func(log LogID, rank int, limit LSN, absent uint64),
) {
	some := false
	for p := range s.peers {
		down, known := living.Down(p)
		if !known {
			unknown(p)
		}
		some = some || down || known && living.stalled[p] != nil
	}
	if !some {
		return
	}
	clear(s.peers)
	for _, l := range s.logs {
		if l.deleted || l.settings.Qw == 0 || l.hasLeft() {
			continue
		}
		s.addPeers(l)
		n, absent, rank := 0, uint64(0), 0
		mine := weight(s.incarnation, l.id, 0)
		for _, p := range l.settings.Peers {
			if p == s.incarnation {
				continue
			}
			switch w := weight(p, l.id, 0); {
			case living.DownFor(p, l.id):
				n++
				absent ^= w
			case w > mine || w == mine && p > s.incarnation:
				rank++
			}
		}
		if n < max(1, len(l.settings.Peers)-int(l.settings.Qw)) {
			continue
		}
		limit, _ := l.stored.highest()
		visit(l.id, rank, limit, absent)
	}
}

// addPeers records the other nodes that a log depends on.
func (s *Shard) addPeers(l *nodeLog) {
	for _, p := range l.settings.Peers {
		if p != s.incarnation {
			s.peers[p] = true
		}
	}
}

// Snapshot visits the segments of a log's failure snapshot. Together they cover all stored LSNs in
// (archived-through, limit]. Records that are known to be committed get separate segments, so that
// their objects prove the commit (A2).
//
// A failure snapshot is complete only when every running node has written its part. This is because
// one node may lack a record even though another node knows that the record is committed (H7).
func (s *Shard) Snapshot(log LogID, limit LSN, now Time, visit func(Segment)) {
	l := s.logs[log]
	if l == nil || l.deleted {
		return
	}
	l.flushable(s.incarnation, now, l.archived+1, min(limit, l.watermark), s.rules, visit)
	l.flushable(s.incarnation, now, max(l.archived, l.watermark)+1, limit, s.rules, visit)
}
