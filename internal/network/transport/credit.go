package transport

import "github.com/btrlog/btrlog/internal/protocol"

// This file keeps a client within the credit that the acks of a crowded shard carry (CR1).
//
// A credit is often too small to be shared: each log would send single records, and the cost of so
// many messages would lower what the node drains. So the logs take turns in the queue of budget.go,
// and each turn is a run of records.

// roundTrips is how many times the credit all waiting logs may take together. It shortens the turns
// of a long queue, whose last log could otherwise time out.
const roundTrips = 8

// noteCredit takes the credit from an ack. All logs of the shard share it, because those that wait
// for their turn get no acks.
func (p *Peer) noteCredit(now protocol.Time, credit int64) {
	l := p.lastLane
	if l == nil { // replies by HTTP do not name the shard
		return
	}
	if credit != 0 {
		l.creditAt.Store(int64(now))
	}
	if l.credit.Load() != credit {
		l.credit.Store(credit)
	}
	if p.shard.Load() != l {
		if before := p.shard.Swap(l); before != nil {
			before.load.Add(-p.charged)
		}
		l.load.Add(p.charged)
	}
}

// credit returns zero if the log's shard is not crowded, as far as the client knows.
func (p *Peer) credit() int64 {
	if l := p.shard.Load(); l != nil {
		return l.credit.Load()
	}
	return 0
}

// hasCredit reports whether the client may send the log's shard so many more bytes.
func (p *Peer) hasCredit(size int64) bool {
	credit := p.credit()
	return credit == 0 || p.shard.Load().load.Load()+size <= credit
}

// turnWithin returns the length of a turn under the given credit.
func (t *Transport) turnWithin(credit int64) int64 {
	waiting := int64(t.queue.length.Load())
	return max(chargeUnit, min(credit, protocol.TurnBytes, roundTrips*credit/(waiting+1)))
}

// Turn returns how many bytes the log may append when its turn has come. It is zero unless crowded
// shards keep the log from a write quorum, so a slow node limits no log that can commit without it.
func (e *Endpoint) Turn() int {
	if e.inQuorum(func(p *Peer) bool { return p.credit() == 0 }) {
		return 0
	}
	var credit int64
	for _, p := range e.quorum.Load().peers {
		credit = max(credit, p.credit())
	}
	return int(e.transport.turnWithin(credit))
}

// HasCredit reports whether a log that has a Turn may append without waiting for it.
func (e *Endpoint) HasCredit(size int) bool {
	return e.transport.queue.length.Load() == 0 && e.inQuorum(func(p *Peer) bool { return p.hasCredit(int64(size)) })
}

// TurnIsComing reports whether the log waits in the queue, while a write quorum of its shards is
// crowded and at work. It will then get its turn, so its wait is no failure. The handler must not
// call a Peer's methods concurrently.
func (e *Endpoint) TurnIsComing(now protocol.Time) bool {
	q := &e.transport.queue
	q.mu.Lock()
	queued := e.claimant != nil
	q.mu.Unlock()
	return queued && e.inQuorum(func(p *Peer) bool {
		l := p.lastLane
		return l != nil && l.creditAt.Load() != 0 && int64(now)-l.creditAt.Load() < int64(e.transport.cfg.Timeout)
	})
}

// noteDelay takes the time that the node has needed for an answer. It keeps about the longest of
// the latest ones.
func (n *Node) noteDelay(took protocol.Time) {
	before := n.delay.Load()
	n.delay.Store(max(int64(took), before-before/8))
}

// Grace returns how much longer than usual the node may be silent before the client tries other
// ways. If all clients of a crowded node did that, it would have no time left for their appends.
// Until the first ack, only the node's delays show whether it is crowded.
func (p *Peer) Grace() protocol.Time {
	byDelay := min(8*protocol.Time(p.Node.delay.Load()), 4*crowdedPatience)
	switch {
	case p.shard.Load() == nil:
		return min(byDelay, 2*crowdedPatience)
	case p.credit() != 0:
		return max(byDelay, crowdedPatience)
	}
	return 0
}
