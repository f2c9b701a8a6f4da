package transport

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/btrlog/btrlog/internal/protocol"
)

// This file bounds the bytes that a client has in flight to each node (FL6).
//
// A node is charged for a log's uncommitted records until it has acknowledged them all. A log may
// append if a write quorum of its nodes has room, so a slow or dead node blocks no log that can
// commit without it. A node's budget is shared equally by the logs that it is charged for. A log
// that has used its share waits for its own next commit. A log with nothing in flight has no such
// commit to wait for, and joins a queue instead.
//
// Charges that the node does not work on count only among themselves; see stuck.go.
//
// Only a node knows how many clients it has. While they crowd a shard, it limits them further; see
// credit.go.

const (
	// fullBudget keeps a node's disk busy. A budget begins at leastBudget, so that clients which
	// start together do not flood a node before it can tell them. It grows with the commits that
	// use it, and falls while they take longer than slowCommit. It also shrinks while it is unused.
	fullBudget  = 8 << 20
	leastBudget = 64 << 10
	slowCommit  = 500 * protocol.Millisecond
	unusedFor   = 1000 * protocol.Millisecond
	// chargeUnit is the step of a charge. A log with less in flight touches no shared memory.
	chargeUnit = 4 << 10
	// quietBytes is how much a log may have in flight, within its share, whatever the others have.
	quietBytes = 16 << 10
	// queueStall is how long a log may be the first in the queue. Then it goes ahead, because the
	// logs that hold the budget may never commit.
	queueStall = 250 * protocol.Millisecond
)

// charges adds up what some logs have in flight.
type charges struct {
	load atomic.Int64 // the sum of the charges
	logs atomic.Int64 // the number of charges
}

// change replaces one log's charge by a different one, and returns the new sum.
func (c *charges) change(before, after int64) (load int64) {
	switch {
	case before == 0:
		c.logs.Add(1)
	case after == 0:
		c.logs.Add(-1)
	}
	return c.load.Add(after - before)
}

// budget is the account of one node.
type budget struct {
	charges
	stuck charges // those among them that are stuck
	pulse pulse   // see Peer.pulse
	// maybeGone means that the node has stored nothing since one of its shards last stopped.
	maybeGone atomic.Bool

	earned atomic.Int64 // how far the limit is above leastBudget
	// opened is like earned for a lone log. Slow commits do not lower it, and at fullBudget the
	// log has its whole window.
	opened atomic.Int64
	slowed atomic.Bool  // slow commits have lowered the limit, and it has not recovered
	usedAt atomic.Int64 // when a commit last found a good part of the budget in use
}

func (b *budget) limit() int64 { return leastBudget + b.earned.Load() }

// resume runs when an idle node gets load. It halves what was gained for each unusedFor that has
// passed, or clients that pause and then start together would flood the node after all.
func (b *budget) resume(now protocol.Time) {
	periods := (int64(now) - b.usedAt.Load()) / int64(unusedFor)
	if periods > 0 && b.opened.Load() != 0 {
		b.usedAt.Store(int64(now))
		b.earned.Store(b.earned.Load() >> periods)
		b.opened.Store(b.opened.Load() >> periods)
	}
}

// Charge sets how many of the log's bytes the node has yet to acknowledge.
func (p *Peer) Charge(bytes int) {
	charge := int64(min(bytes, fullBudget) &^ (chargeUnit - 1))
	before := p.charged
	b := &p.Node.budget
	if charge == before {
		return
	}
	p.charged = charge
	if b.change(before, charge) == charge && before == 0 {
		b.resume(p.endpoint.transport.Now())
	}
	if l := p.shard.Load(); l != nil {
		l.load.Add(charge - before)
	}
	if p.stuck {
		b.stuck.change(before, charge)
	}
	if charge < before {
		p.endpoint.transport.serveWaiting()
	}
}

// Committed matches the node's budget to what it drains. The log has just committed the given
// number of bytes, and the last of them took the given time. Call it before Charge.
func (p *Peer) Committed(now protocol.Time, bytes int, took protocol.Time) {
	b := &p.Node.budget
	limit, load := b.limit(), b.load.Load()
	if load >= limit/4 {
		b.usedAt.Store(int64(now))
		b.opened.Store(min(b.opened.Load()+int64(bytes), fullBudget))
	}
	switch {
	case took > slowCommit && p.charged > 0:
		drains := int64(float64(load) * float64(slowCommit) / float64(took))
		b.earned.Store(max(leastBudget, min(limit, drains)) - leastBudget)
		b.slowed.Store(drains < fullBudget)
	case limit < fullBudget && took <= slowCommit/2 && load >= limit/4:
		b.earned.Store(min(limit+int64(bytes), fullBudget) - leastBudget) // it doubles with each round trip
		if limit+int64(bytes) >= fullBudget {
			b.slowed.Store(false)
		}
	}
}

// hasRoom reports whether a log with "own" bytes in flight may send the node "size" more.
func (p *Peer) hasRoom(own, size int64, atOnce bool) bool {
	b := &p.Node.budget
	p.followShard()
	load, logs := b.rivals(p.stuck)
	limit := b.limit()
	if b.load.Load() == p.charged {
		opened := b.opened.Load()
		return atOnce || own == 0 || opened == fullBudget || own+size <= leastBudget+opened
	}
	if atOnce && !b.slowed.Load() {
		limit = fullBudget
	}
	if p.charged == 0 {
		logs++
	}
	share := limit / max(1, logs)
	// Shares shrink as logs arrive, and one record may exceed a share, so the sum needs a limit
	// too. The queue's limit is higher, so that nobody overtakes the queue.
	return own+size <= min(share, quietBytes) || (own == 0 || own+size <= share) && load < limit+limit/2
}

// HasRoom reports whether a log with "own" bytes uncommitted may append "size" more. SetQuorum must
// have been called. The handler must not call a Peer's methods concurrently.
//
// A log gets its share, and a lone log its whole window, within a few round trips, or atOnce.
func (e *Endpoint) HasRoom(own, size int, atOnce bool) bool {
	return own+size <= chargeUnit ||
		e.inQuorum(func(p *Peer) bool { return p.hasRoom(int64(own), int64(size), atOnce) })
}

func (e *Endpoint) inQuorum(holds func(*Peer) bool) bool {
	q := e.quorum.Load()
	count := 0
	for _, p := range q.peers {
		if holds(p) {
			count++
		}
	}
	return count >= q.size
}

// A Claimant is a log that waits for room.
type Claimant interface {
	// Grant lets the log append once, whatever HasRoom says. The log must charge its nodes for that
	// append before it returns. Grant must not block.
	Grant()
}

// roomQueue holds the logs that wait for room, oldest first.
type roomQueue struct {
	length atomic.Int32
	due    atomic.Bool // the timer is about to fire
	timer  timer

	mu      sync.Mutex
	waiting []*Endpoint

	serving sync.Mutex // guards the fields below
	copied  []*Endpoint
	moved   protocol.Time // when the first log last changed, or 0 if it was empty
}

// Await queues a log that has no room and nothing in flight. The log keeps its place if it is
// queued already.
func (e *Endpoint) Await(c Claimant) {
	q := &e.transport.queue
	q.mu.Lock()
	if e.claimant == nil {
		e.claimant = c
		q.waiting = append(q.waiting, e)
		q.length.Add(1)
	}
	q.mu.Unlock()
	e.transport.serveQueueSoon() // the room may have come since the caller looked
}

// serveWaiting tells the logs in the queue, if there are any, that a node has more room.
func (t *Transport) serveWaiting() {
	if t.queue.length.Load() > 0 {
		t.serveQueueSoon()
	}
}

// serveQueueSoon has the receiver serve the queue. The caller cannot, because it holds its log's
// lock.
func (t *Transport) serveQueueSoon() {
	if q := &t.queue; !q.due.Load() && !q.due.Swap(true) {
		t.arm(&q.timer, 0)
	}
}

func (t *Transport) serveQueue(now protocol.Time, _ *Outbox) {
	q := &t.queue
	q.serving.Lock()
	defer q.serving.Unlock()
	q.due.Store(false)
	q.mu.Lock()
	q.copied = append(q.copied[:0], q.waiting...)
	q.mu.Unlock()
	if q.moved == 0 {
		q.moved = now
	}
	first := true
	stall := queueStall
	for _, e := range q.copied {
		if !e.inQuorum((*Peer).admitsFromQueue) && (!first || now-q.moved < e.stall()) {
			if first {
				stall = e.stall()
			}
			first = false
			continue
		}
		if first {
			q.moved = now
		}
		q.remove(e).Grant()
	}
	clear(q.copied)
	if q.length.Load() == 0 {
		q.moved = 0
		return
	}
	t.arm(&q.timer, q.moved+stall)
}

// stall returns how long the log may be the first in the queue.
func (e *Endpoint) stall() protocol.Time {
	if e.Turn() != 0 {
		return crowdedPatience // a round of turns takes its time
	}
	return queueStall
}

// admitsFromQueue reports whether the node has room for the log whose turn has come.
func (p *Peer) admitsFromQueue() bool {
	b := &p.Node.budget
	if credit := p.credit(); credit != 0 {
		// Half a turn must fit, so that it can begin before the previous one has ended.
		return p.hasCredit(p.endpoint.transport.turnWithin(credit) / 2)
	}
	load, _ := b.rivals(p.wouldBeStuck())
	return load < 2*b.limit()
}

func (q *roomQueue) remove(e *Endpoint) (c Claimant) {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.Index(q.waiting, e)
	q.waiting = slices.Delete(q.waiting, i, i+1)
	q.length.Add(-1)
	c = e.claimant
	e.claimant = nil
	return c
}
