package node

import (
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Each client limits what it has in flight, but a shard's queue is the sum over all clients. So a
// crowded shard puts a credit into its acks: the bytes that each client may have in flight (CR1).
//
// The shard steers one number by the length of its queue, and looks only at the requests that wait
// in it. So neither a lost ack nor a dead client takes credit with it.

const (
	// creditEvery is how often the credit changes.
	creditEvery = protocol.Time(10 * time.Millisecond)
	// queueTarget is how long the queue should take to drain, and leastQueue its length in bytes at
	// which it counts as short however slowly it drains. With less, batches would not be full.
	queueTarget = protocol.Time(5 * time.Millisecond)
	leastQueue  = 2 * maxBatchBytes
	// The credit stays within these bounds. The upper one is the limit that clients keep anyway.
	leastCredit = 32 << 10
	mostCredit  = 8 << 20
	// A credit below turnBytes makes messages short and costly, so the shard prefers a longer
	// queue, as far as senders get their turns in time. A floor for the credit doubles while they
	// wait less than quickTurn, and falls while they wait longer than slowTurn.
	quickTurn = protocol.Time(750 * time.Millisecond)
	slowTurn  = 2 * quickTurn
)

// creditor steers a shard's credit. Only the shard's thread uses it.
type creditor struct {
	credit int64 // zero means no limit
	// At the last change, one tenant had so many senders waiting, and one sender so many bytes.
	crowd int
	most  int64

	// These describe the period since the last change.
	since   protocol.Time
	drained int // bytes

	// Waits show a new credit only after a whole round of turns, so they are judged less often.
	waitsSince  protocol.Time
	longestWait protocol.Time
	floor       int64 // zero means leastCredit
}

// noteWait takes the time that a sender has waited for its turn.
func (c *creditor) noteWait(waited protocol.Time) { c.longestWait = max(c.longestWait, waited) }

// note takes the end of a turn, whose batch has some bytes while the given senders still wait.
func (c *creditor) note(now protocol.Time, batch int, waiting *senders) {
	c.drained += batch
	if now-c.waitsSince >= max(quickTurn, 2*c.longestWait) {
		c.judgeWaits()
		c.waitsSince = now
	}
	if now-c.since < creditEvery {
		return
	}
	target := max(leastQueue, int64(c.drained)*int64(queueTarget)/int64(now-c.since))
	c.credit = c.next(int64(batch)+c.measure(waiting), target)
	c.since = now
	c.drained = 0
}

func (c *creditor) judgeWaits() {
	switch {
	case c.credit == 0:
		c.floor = 0 // the next crowd may be larger
	case c.longestWait > slowTurn:
		c.floor /= 2
	case c.longestWait < quickTurn:
		c.floor = min(2*max(c.floor, leastCredit), turnBytes)
	}
	c.longestWait = 0
}

// measure returns the length of the queue. What a sender has beyond the credit does not count.
// Clients of earlier releases ignore the credit, and would otherwise push it down for the others.
func (c *creditor) measure(waiting *senders) (queue int64) {
	c.crowd = 1
	c.most = 0
	for _, s := range waiting.byKey {
		queued := min(int64(s.queued), c.limit())
		queue += queued
		c.most = max(c.most, queued)
		c.crowd = max(c.crowd, s.group.senders)
	}
	return queue
}

func (c *creditor) limit() int64 {
	if c.credit == 0 {
		return mostCredit
	}
	return c.credit
}

// next falls quickly and rises slowly, because a long queue delays the acks that could shorten it.
func (c *creditor) next(queue, target int64) int64 {
	credit := c.limit()
	switch {
	case queue > target:
		// A credit above what anybody has in the queue would have no effect.
		credit = min(max(credit/2, credit*target/queue), 2*c.most)
	case queue < target*3/4:
		credit += credit / 16
	}
	if credit >= mostCredit {
		return 0
	}
	return max(credit, c.floor, leastCredit)
}

// grant returns the credit for a client of the given tenant. A tenant with fewer clients gets more
// for each, so that it can use all its turns.
func (c *creditor) grant(of *tenant, waiting *senders) uint32 {
	if c.credit == 0 || of == nil && len(waiting.byTenant) <= 1 {
		return uint32(c.credit)
	}
	clients := 1
	if group := waiting.byTenant[of]; group != nil {
		clients = group.senders
	}
	return uint32(min(max(c.credit, c.credit*int64(c.crowd)/int64(clients)), mostCredit))
}

// steerCredit runs at the end of each turn. A lone log delays no other, and so gets no limit.
func (t *thread) steerCredit(now protocol.Time) {
	before := t.creditor.credit
	if t.hasSeveralLogs(now) {
		t.creditor.note(now, t.core.BatchBytes(), &t.backlog.senders)
	} else {
		t.creditor = creditor{since: now, waitsSince: now}
	}
	if t.creditor.credit != before {
		t.metrics.Credit.Store(uint32(t.creditor.credit))
	}
}
