package transport

// This file keeps a client within the credit that the acks of a crowded shard carry (CR1).
//
// A credit is often too small to be shared: each log would send single records, and the cost of so
// many messages would lower what the node drains. So the logs take turns in the queue of budget.go,
// and each turn is a run of records.

// A turn is half of the credit, within these bounds, so that one can begin while another commits.
const (
	shortestTurn = 64 << 10
	longestTurn  = 256 << 10
	// roundBytes shortens the turns of a long queue, whose last log could otherwise time out.
	roundBytes = 2 << 20
)

// noteCredit takes the credit from an ack. All logs of the shard share it, because those that wait
// for their turn get no acks.
func (p *Peer) noteCredit(credit int64) {
	l := p.lastLane
	if l == nil { // replies by HTTP do not name the shard
		return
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
	waiting := int64(e.transport.queue.length.Load())
	return int(min(max(credit/2, shortestTurn), longestTurn, max(roundBytes/(waiting+1), chargeUnit)))
}

// HasCredit reports whether a log that has a Turn may append without waiting for it.
func (e *Endpoint) HasCredit(size int) bool {
	return e.transport.queue.length.Load() == 0 && e.inQuorum(func(p *Peer) bool { return p.hasCredit(int64(size)) })
}
