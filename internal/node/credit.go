package node

import (
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Each client limits what it has in flight, but a shard's queue is the sum over all clients. So a
// crowded shard puts a credit into its acks: the bytes that each client may have in flight (CR1).
//
// All clients get the same number, and the shard steers it by the length of its queue. It thus
// keeps no account of any client, and neither a lost ack nor a dead client takes credit with it.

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
)

// creditor steers a shard's credit. Only the shard's thread uses it.
type creditor struct {
	credit uint32 // zero means no limit

	// These describe the period since the last change.
	since   protocol.Time
	drained int // bytes
	longest int // queue, in bytes
}

// note takes the end of a turn, whose batch has some bytes while others still wait. If the shard
// has left requests unread, its queue is longer than it knows.
func (c *creditor) note(now protocol.Time, batch, waiting int, unread bool) {
	c.drained += batch
	c.longest = max(c.longest, batch+waiting)
	if unread {
		c.longest = max(c.longest, 2*c.target(now))
	}
	if now-c.since >= creditEvery {
		c.credit = c.next(c.target(now))
		*c = creditor{credit: c.credit, since: now}
	}
}

// target returns how many bytes should be queued.
func (c *creditor) target(now protocol.Time) int {
	period := max(now-c.since, creditEvery)
	return max(leastQueue, int(int64(c.drained)*int64(queueTarget)/int64(period)))
}

// next falls quickly and rises slowly, because a long queue delays the acks that could shorten it.
func (c *creditor) next(target int) uint32 {
	credit := int64(c.credit)
	switch {
	case c.longest > target:
		if credit == 0 {
			credit = mostCredit
		}
		credit = max(credit/2, credit*int64(target)/int64(c.longest), leastCredit)
	case c.longest < target*3/4:
		credit += credit / 16
	}
	if credit >= mostCredit {
		return 0
	}
	return uint32(credit)
}

// steerCredit runs at the end of each turn. A lone log delays no other, and so gets no limit.
func (t *thread) steerCredit(now protocol.Time, unread bool) {
	before := t.creditor.credit
	if t.shares.lately(now, t.shares.mixed) {
		batch := t.core.BatchBytes()
		t.creditor.note(now, batch, t.backlog.bytes+t.queued.bytes, unread && batch >= t.maxBatch)
	} else {
		t.creditor = creditor{since: now}
	}
	if t.creditor.credit != before {
		t.metrics.Credit.Store(t.creditor.credit)
	}
}
