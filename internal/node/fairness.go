package node

import (
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

// The logs of a shard share one batch, one commit and one socket. A very busy log would delay the
// others in two ways: it would enlarge every commit, and it would fill the socket and the inbox. So
// each log gets a share of a batch, and its excess messages wait in a per-log queue. Traffic is
// called mixed while more than one log is sending, unless each has more than fairBytes in flight.
// Such logs wait for their own earlier records anyway, and gain more from large writes.
//
//   - A message is processed immediately if its log's queue is empty and the log has not used up
//     its share (FA1). So a quiet log waits only for the batch that is being written.
//   - While traffic is mixed, the queues take turns and add fairBytes in total to a batch (FA2). A
//     lone log may fill the batch, because it delays no other log and larger writes are cheaper.
//   - The queues are bounded (FA3, P15). Queued datagrams use at most deferredBytes, and no log may
//     use more of that space than remains free. The inbox has its own limits. A log that has
//     nothing queued in the inbox may exceed them. A stream is not refused but paused, so that its
//     client sends nothing twice; see streamQueues.
//   - While some log makes small commits, the others stop at fairBytes in a batch, however many
//     they are (FA4). turns.go decides which of them go next.
const (
	fairBytes     = 256 << 10
	minQuantum    = 32 << 10
	deferredBytes = 16 << 20
	// mixedFor is how long traffic counts as mixed after a message from a different log.
	mixedFor = 100 * time.Millisecond
	// readCost is the cost of a read over UDP, whose records are loaded on the shard's thread.
	readCost = maxDatagramReply
	// slots is the size of the table of shares.
	slots = 1024
)

// shares tracks how much of the current batch each log has used.
type shares struct {
	turn     uint32
	began    protocol.Time // this turn
	most     int           // the capacity of a batch
	bulk     int           // bytes of this turn from logs that make no small commits
	quantum  int           // bytes that a log may use in this turn
	fair     int           // the quantum while traffic is mixed
	last     protocol.LogID
	mixed    protocol.Time // when two consecutive messages last belonged to different logs
	quiet    protocol.Time // when a log with little in flight last sent a message
	small    protocol.Time // when a log last made a small commit
	remember protocol.Time // lets tests extend mixedFor
	table    [slots]share

	hasSmallCommit bool // one has arrived in this turn
}

type share struct {
	log  protocol.LogID
	turn uint32
	used int
	deep protocol.Time // when the log last had more than fairBytes in flight
	bulk protocol.Time // when it last had more than protocol.SmallBytes
	seen protocol.Time // when it last sent an append
}

func (e *share) isBulk(now protocol.Time) bool { return e.bulk != 0 && now-e.bulk < protocol.BulkFor }

// begin starts a turn. The argument waiting is the number of logs with a queue, and the argument
// most is the batch's capacity in bytes.
func (s *shares) begin(now protocol.Time, waiting, most int) {
	s.turn++
	s.began, s.bulk = now, 0
	s.most = most
	s.hasSmallCommit = false
	s.fair = min(most, max(minQuantum, fairBytes/max(1, waiting)))
	s.quantum = most
	if s.isMixed(now) {
		s.quantum = s.fair
	}
}

func (s *shares) isMixed(now protocol.Time) bool { return s.lately(now, min(s.mixed, s.quiet)) }

func (s *shares) lately(now, at protocol.Time) bool {
	return at != 0 && now-at < max(s.remember, protocol.Time(mixedFor))
}

// saw notes that a message has arrived.
func (s *shares) saw(now protocol.Time, m protocol.Request) {
	log := m.LogID()
	if s.last != log && s.last != 0 {
		s.mixed = now
	}
	s.last = log
	e := s.of(log)
	if a, ok := m.(*protocol.Append); ok && a.First > a.CLSN && a.Count > 0 {
		// The records in flight are taken to be like those of this message.
		earlier := min(uint64(a.First-a.CLSN-1), fairBytes) * uint64(len(a.Block)) / uint64(a.Count)
		if earlier > fairBytes {
			e.deep = now
		}
		if earlier+uint64(len(a.Block)) > protocol.SmallBytes {
			e.bulk = now
		}
		// A bulk load also begins with one small append, so it takes two to tell.
		if !e.isBulk(now) && e.seen != 0 && now-e.seen < protocol.BulkFor {
			s.small = now
			s.hasSmallCommit = true
		}
		e.seen = now
	}
	if !s.lately(now, e.deep) {
		s.quiet = now
	}
	if s.isMixed(now) {
		s.quantum = s.fair
	}
}

// of returns a log's entry. Two logs that hash to the same slot reset each other's, which at worst
// gives a log two shares.
func (s *shares) of(log protocol.LogID) *share {
	e := &s.table[uint64(log)*0x9e3779b97f4a7c15>>(64-10)]
	if e.log != log {
		*e = share{log: log}
	}
	return e
}

// charge deducts the given cost, in bytes, from a log's share and reports whether it fits. The
// first message always fits.
func (s *shares) charge(log protocol.LogID, cost int) bool {
	e := s.of(log)
	if e.turn != s.turn {
		e.turn, e.used = s.turn, 0
	}
	if e.used > 0 && e.used+cost > s.quantum {
		return false
	}
	e.used += max(1, cost)
	if e.isBulk(s.began) {
		s.bulk += cost
	}
	return true
}

// yields reports whether a log must wait for the next batch, because more in this one would delay
// the small commits of other logs (FA4). Those do not count, or enough of them would starve it.
func (s *shares) yields(now protocol.Time, log protocol.LogID) bool {
	return s.bulk >= fairBytes && s.anyLogIsSmall(now) && s.of(log).isBulk(now)
}

func (s *shares) anyLogIsSmall(now protocol.Time) bool {
	return s.lately(now, s.small) && s.isMixed(now)
}

// bulkLimit returns how many bytes the given number of waiting logs may add to a batch (FA2, FA4).
func (s *shares) bulkLimit(now protocol.Time, waiting int) int {
	switch {
	case s.anyLogIsSmall(now):
		return fairBytes
	case s.isMixed(now):
		return max(fairBytes, waiting*minQuantum)
	}
	return s.most
}

// costOf returns the bytes to charge for a message. A read costs extra only over UDP in mixed
// traffic. HTTP reads load their records on another goroutine, and a lone log delays no other.
func (s *shares) costOf(m protocol.Request, http bool, now protocol.Time) int {
	bytes, reads := m.Cost()
	if reads && !http && s.isMixed(now) {
		return readCost
	}
	return bytes
}

// backlog holds the requests that wait for a later turn. Only the shard's thread uses it.
type backlog struct {
	queues map[protocol.LogID]*queue
	order  []*queue // the non-empty queues, in serving order
	frozen *queue   // is not in order; see handover.go
	idle   []*queue
	spare  []*protocol.Append
	blocks protocol.SpareBuffers
	items  int
	bytes  int // of copied datagrams
	// bulkWaits means that the last batch has left bulk requests, and skipped that it took none.
	bulkWaits, skipped bool
	turned             []*queue // reused by drop
	senders            senders
}

type queue struct {
	log    protocol.LogID
	items  []item
	first  int
	bytes  int  // of copied datagrams
	served bool // it had its share of this batch
	// A log that makes no small commits has a queue of bulk requests, which takes turns.
	bulk     bool
	lastTurn uint64 // see senders.turns
}

const (
	keepQueues  = 64
	keepAppends = 256
	keepBlocks  = 32 << 20 // bytes
)

// empty reports whether no request could be served.
func (b *backlog) empty() bool { return len(b.order) == 0 }

func (b *backlog) waits(log protocol.LogID) bool { return len(b.queues) > 0 && b.queues[log] != nil }

// queueOf returns a log's queue, and creates it if necessary.
func (b *backlog) queueOf(log protocol.LogID) *queue {
	q := b.queues[log]
	if q == nil {
		if n := len(b.idle); n > 0 {
			q, b.idle = b.idle[n-1], b.idle[:n-1]
		} else {
			q = new(queue)
		}
		q.log = log
		q.bulk = false
		q.lastTurn = b.senders.turns
		if b.queues == nil {
			b.queues = make(map[protocol.LogID]*queue)
		}
		b.queues[log] = q
		b.order = append(b.order, q)
	}
	return q
}

// freeze makes all requests of a log wait until thaw.
func (b *backlog) freeze(log protocol.LogID) {
	b.frozen = b.queueOf(log)
	b.order = slices.DeleteFunc(b.order, func(q *queue) bool { return q == b.frozen })
}

func (b *backlog) thaw() { b.order, b.frozen = append(b.order, b.frozen), nil }

func (b *backlog) push(now protocol.Time, log protocol.LogID, it item, bulk bool) {
	q := b.queueOf(log)
	q.bulk = q.bulk || bulk
	it.sender = b.senders.add(now, &it)
	q.items = append(q.items, it)
	b.items++
	if it.copied && !it.from.to.IsStream() {
		q.bytes += it.size
		b.bytes += it.size
	}
}

// hasSpace reports whether a datagram may be queued (FA3).
func (b *backlog) hasSpace(log protocol.LogID, size int) bool {
	used := 0
	if q := b.queues[log]; q != nil {
		used = q.bytes
	}
	return used+size <= deferredBytes-b.bytes
}

func (b *backlog) pop(q *queue) item {
	it := q.items[q.first]
	q.items[q.first] = item{}
	q.first++
	b.items--
	b.senders.remove(&it)
	if it.copied && !it.from.to.IsStream() {
		q.bytes -= it.size
		b.bytes -= it.size
	}
	return it
}

// copyOf copies an append so that it can outlive its datagram.
func (b *backlog) copyOf(a *protocol.Append) *protocol.Append {
	c := reuse(&b.spare)
	*c = *a
	c.Block = append(b.blocks.Take(len(a.Block)), a.Block...)
	return c
}

func (b *backlog) recycle(it *item) {
	a, ok := it.msg.(*protocol.Append)
	if !ok || !it.copied {
		return
	}
	b.blocks.Keep(a.Block, keepBlocks)
	a.Block = nil
	if len(b.spare) < keepAppends {
		b.spare = append(b.spare, a)
	}
}

// drop removes empty queues, and moves those that had their turn behind the others.
func (b *backlog) drop() {
	rest := b.order[:0]
	b.bulkWaits = false
	for _, q := range b.order {
		switch {
		case q.first == len(q.items):
			delete(b.queues, q.log)
			if q.items, q.first = q.items[:0], 0; len(b.idle) < keepQueues && cap(q.items) <= 4096 {
				b.idle = append(b.idle, q)
			}
		case q.served && !q.bulk:
			b.turned = append(b.turned, q)
		default:
			b.bulkWaits = b.bulkWaits || q.bulk
			rest = append(rest, q)
		}
	}
	if len(rest) == 0 && len(b.turned) > 1 { // the first is not always the same
		rest = append(append(rest, b.turned[1:]...), b.turned[0])
	} else {
		rest = append(rest, b.turned...)
	}
	clear(b.order[len(rest):])
	b.order = rest
	clear(b.turned)
	b.turned = b.turned[:0]
}

// all removes and returns every queued request.
func (b *backlog) all() (out []item) {
	for _, q := range b.queues {
		out = append(out, q.items[q.first:]...)
	}
	*b = backlog{}
	return out
}

// shrink releases the memory left over from a burst.
func (b *backlog) shrink() {
	if len(b.queues) == 0 {
		*b = backlog{}
	}
}

// admit processes a datagram's request if it fits its log's share of this batch. Otherwise admit
// queues the request, or refuses it if the backlog is full.
func (t *thread) admit(now protocol.Time, m protocol.Request, to remote) {
	from := origin{remote: to}
	if !t.screen(now, m, from) {
		return
	}
	log := m.LogID()
	t.shares.saw(now, m)
	cost := t.shares.costOf(m, false, now)
	if !t.backlog.waits(log) && !t.scheduler.overtakes(now, m) && t.hasSpace() && !t.shares.yields(now, log) &&
		t.shares.charge(log, cost) {
		t.step(now, m, from)
		return
	}
	size := m.MemoryBytes()
	if stream := to.to.IsStream(); stream && !t.queued.add(t.socket, to.to, size) ||
		!stream && !t.backlog.hasSpace(log, size) {
		t.hear(m)
		t.counters.overloaded.Add(1)
		t.metrics.CountReply(m.MessageKind(), protocol.StatusOverloaded)
		t.outbox.reply(to, m.Refusal(protocol.StatusOverloaded, 0, t.core.Incarnation()))
		return
	}
	const _ = protocol.KindDrop + 1 - protocol.KindEnd // a new Kind must be considered here
	switch a := m.(type) {                             // the next datagram overwrites the memory of these two
	case *protocol.Append:
		m = t.backlog.copyOf(a)
	case *protocol.Watermark:
		c := *a
		m = &c
	}
	t.scheduler.enqueue(now, item{msg: m, size: size, from: from, copied: true})
}

// hasSpace reports whether the current batch may take another message.
func (t *thread) hasSpace() bool {
	return t.core.BatchBytes() < t.maxBatch && len(t.origins) < maxBatchMessages
}

// dequeued frees the room that a request has taken in the inbox or in its stream's share.
func (t *thread) dequeued(log protocol.LogID, it *item) {
	if it.inbox {
		t.in.done = append(t.in.done, done{log, it.size})
	}
	if it.copied && it.from.to.IsStream() {
		t.queued.remove(t.socket, it.from.to, it.size)
	}
}
