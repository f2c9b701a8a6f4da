package protocol

// Each client limits what it has in flight, but a shard's queue is the sum over all clients. So a
// crowded shard puts a credit into its acks: the bytes that each client may have in flight (CR1).
//
// The shard steers one number by the length of its queue, and looks only at the requests that wait
// in it. So neither a lost ack nor a dead client takes credit with it.

const (
	// LeastCredit and MostCredit bound a credit. The upper bound is the limit that clients keep
	// anyway.
	LeastCredit = 32 << 10
	MostCredit  = 8 << 20
	// TurnBytes is the length of a log's turn at a crowded shard. Each turn costs its client an ack
	// and a wake-up, which is little beside so many bytes.
	TurnBytes = 256 << 10
	// ShortQueue is the length in bytes at which a queue counts as short, however slowly it drains.
	// It holds two batches. With less, they would not be full.
	ShortQueue = 4 << 20
	// A log makes small commits if it has not had more than SmallBytes in flight within BulkFor.
	// Those need no credit (CR2).
	SmallBytes = 16 << 10
	BulkFor    = 1000 * Millisecond
)

const (
	// creditEvery is how often the credit changes.
	creditEvery = 10 * Millisecond
	// queueTarget is how long the queue should take to drain.
	queueTarget = 5 * Millisecond
	// A credit below TurnBytes makes messages short and costly, so the shard prefers a longer
	// queue, as far as senders get their turns in time. A floor for the credit doubles while they
	// wait less than quickTurn, and falls while they wait longer than slowTurn.
	quickTurn = 750 * Millisecond
	slowTurn  = 2 * quickTurn
)

// Creditor steers a shard's credit. The shard calls NoteBatch at the end of each batch. If that
// returns true, it calls NoteQueued for each sender that waits, and then Steer.
type Creditor struct {
	credit int64

	// These describe the period since the last change.
	since   Time
	drained int64 // bytes

	// These describe the queue at the end of that period, in bytes.
	queue int64
	most  int64 // of one sender

	// Waits show a new credit only after a whole round of turns, so they are judged less often.
	waitsSince  Time
	longestWait Time
	floor       int64 // zero means LeastCredit
}

// Credit returns the bytes that each client may have in flight. Zero means no limit.
func (c *Creditor) Credit() int64 { return c.credit }

// Reset ends the limit.
func (c *Creditor) Reset(now Time) { *c = Creditor{since: now, waitsSince: now} }

// NoteWait takes the time that a sender has waited for its turn.
func (c *Creditor) NoteWait(waited Time) { c.longestWait = max(c.longestWait, waited) }

// NoteBatch takes the size of a batch, and reports whether it is time to steer.
func (c *Creditor) NoteBatch(now Time, bytes int) (due bool) {
	c.drained += int64(bytes)
	c.queue = int64(bytes)
	c.most = 0
	if now-c.waitsSince >= max(quickTurn, 2*c.longestWait) {
		c.judgeWaits()
		c.waitsSince = now
	}
	return now-c.since >= creditEvery
}

// NoteQueued takes the bytes that one sender has waiting. What it has beyond the credit does not
// count. Clients of earlier releases ignore the credit, and would otherwise push it down for the
// others.
func (c *Creditor) NoteQueued(bytes int) {
	queued := min(int64(bytes), c.limit())
	c.queue += queued
	c.most = max(c.most, queued)
}

// Steer sets the credit. It falls quickly and rises slowly, because a long queue delays the acks
// that could shorten it.
func (c *Creditor) Steer(now Time) {
	target := max(ShortQueue, c.drained*int64(queueTarget)/int64(now-c.since))
	credit := c.limit()
	switch {
	case c.queue > target:
		// A credit above what anybody has in the queue would have no effect.
		credit = min(max(credit/2, credit*target/c.queue), 2*c.most)
	case c.queue < target*3/4:
		credit += credit / 16
	}
	c.credit = 0
	if credit < MostCredit {
		c.credit = max(credit, c.floor, LeastCredit)
	}
	c.since = now
	c.drained = 0
}

func (c *Creditor) judgeWaits() {
	switch {
	case c.credit == 0:
		c.floor = 0 // the next crowd may be larger
	case c.longestWait > slowTurn:
		c.floor /= 2
	case c.longestWait < quickTurn:
		c.floor = min(2*max(c.floor, LeastCredit), TurnBytes)
	}
	c.longestWait = 0
}

func (c *Creditor) limit() int64 {
	if c.credit == 0 {
		return MostCredit
	}
	return c.credit
}
