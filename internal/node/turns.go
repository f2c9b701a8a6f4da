package node

import (
	"cmp"

	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/protocol"
)

// This file decides whose queued requests go into a batch.
//
// Logs that make small commits come first. The others take turns (FA5). Each turn goes to the
// tenant that has had the fewest bytes, then to its sender that has had the fewest, and then to
// that sender's log that has waited longest. So nobody gains from having more clients or logs, or
// from ignoring its credit. This is start-time fair queuing, on two levels.

// senderKey identifies a sender: one socket or stream of a client. The HTTP requests of a tenant
// count as one sender.
type senderKey struct {
	tenant *tenant // nil for all who have none
	addr   ring.Addr
}

// sender exists while it has requests in the backlog.
type sender struct {
	key    senderKey
	group  *senderGroup
	queued int           // bytes
	items  int           // requests
	had    int64         // bytes, on the scale of group.clock
	since  protocol.Time // the end of its last turn, or when it began to wait
}

// senderGroup holds the senders of one tenant.
type senderGroup struct {
	senders int
	had     int64 // bytes, on the scale of senders.clock
	clock   int64 // what each sender should have had; a new one begins there
}

// senders is the table of those who wait. Only the shard's thread uses it.
type senders struct {
	byKey    map[senderKey]*sender
	byTenant map[*tenant]*senderGroup
	clock    int64  // what each tenant should have had; a new one begins there
	turns    uint64 // so far

	spareSenders []*sender
	spareGroups  []*senderGroup
}

// tenant returns nil if the caller is anonymous or has no tenant.
func (c *caller) tenant() *tenant {
	if c == nil || c.account == nil {
		return nil
	}
	return c.account.tenant
}

// reuse returns an element of a list of spares, or a new one.
func reuse[T any](spares *[]*T) *T {
	last := len(*spares) - 1
	if last < 0 {
		return new(T)
	}
	spare := (*spares)[last]
	*spares = (*spares)[:last]
	return spare
}

// add counts a request that joins the backlog, and returns its sender.
func (s *senders) add(now protocol.Time, it *item) *sender {
	key := senderKey{tenant: it.from.by.tenant(), addr: it.from.to}
	from := s.byKey[key]
	if from == nil {
		if s.byKey == nil {
			s.byKey = make(map[senderKey]*sender)
			s.byTenant = make(map[*tenant]*senderGroup)
		}
		group := s.byTenant[key.tenant]
		if group == nil {
			group = reuse(&s.spareGroups)
			*group = senderGroup{had: s.clock}
			s.byTenant[key.tenant] = group
		}
		group.senders++
		from = reuse(&s.spareSenders)
		*from = sender{key: key, group: group, had: group.clock, since: now}
		s.byKey[key] = from
	}
	from.items++
	from.queued += it.size
	return from
}

// remove counts a request that leaves the backlog.
func (s *senders) remove(it *item) {
	from := it.sender
	from.items--
	from.queued -= it.size
	if from.items > 0 {
		return
	}
	delete(s.byKey, from.key)
	s.spareSenders = append(s.spareSenders, from)
	from.group.senders--
	if from.group.senders == 0 {
		delete(s.byTenant, from.key.tenant)
		s.spareGroups = append(s.spareGroups, from.group)
	}
}

// head returns the next request of a queue, or nil.
func (q *queue) head() *item {
	if q.first == len(q.items) {
		return nil
	}
	return &q.items[q.first]
}

// nextTurn returns the queue of bulk requests whose turn has come, or nil.
func (b *backlog) nextTurn() (next *queue) {
	for _, q := range b.order {
		if q.bulk && q.head() != nil && (next == nil || q.precedes(next)) {
			next = q
		}
	}
	return next
}

func (q *queue) precedes(other *queue) bool {
	a, b := q.head().sender, other.head().sender
	order := cmp.Compare(a.group.had, b.group.had)
	if a.group == b.group {
		order = cmp.Compare(a.had, b.had)
	}
	return order < 0 || order == 0 && q.lastTurn < other.lastTurn
}

// beginTurn notes that a queue has its turn, and returns how long its sender has waited for one.
func (b *backlog) beginTurn(now protocol.Time, q *queue) (waited protocol.Time) {
	from := q.head().sender
	b.senders.clock = max(b.senders.clock, from.group.had)
	b.senders.turns++
	q.lastTurn = b.senders.turns
	from.group.clock = max(from.group.clock, from.had)
	waited = now - from.since
	from.since = now
	return waited
}

// charge counts a request against its sender. The clocks advance by an equal share of it. Senders
// that come and go would otherwise always begin ahead of one that stays.
func (s *senders) charge(from *sender, bytes int64) {
	from.had += bytes
	from.group.had += bytes
	from.group.clock += bytes / int64(from.group.senders)
	s.clock += bytes / int64(len(s.byTenant))
}

// schedulerHost is what a scheduler needs of its thread.
type schedulerHost interface {
	hasSpace() bool
	passIfMoved(*queue)
	serveHead(protocol.Time, *queue)
}

// scheduler gives the queued requests their turns, and steers the credit by how long they wait.
// Only the shard's thread uses it.
type scheduler struct {
	host    schedulerHost
	backlog *backlog
	shares  *shares
	metrics *report.Meter

	creditor creditor
}

// serve fills the batch from the backlog. A batch with a small commit takes no bulk requests, so
// that its write is short. If that has happened, they come first in the next batch (FA4).
func (s *scheduler) serve(now protocol.Time) {
	b := s.backlog
	for _, q := range b.order {
		s.host.passIfMoved(q)
		if !q.bulk {
			s.serveShare(now, q)
		}
	}
	if !s.shares.hasSmallCommit {
		s.serveBulk(now)
	}
	b.drop()
	b.skipped = b.bulkWaits && s.shares.bulk == 0
}

// serveShare processes as many of a log's requests as fit its share of the batch.
func (s *scheduler) serveShare(now protocol.Time, q *queue) {
	q.served = s.host.hasSpace()
	for it := q.head(); it != nil && s.host.hasSpace(); it = q.head() {
		if !s.shares.charge(q.log, s.shares.costOf(it.msg, it.from.call != nil, now)) {
			return
		}
		s.host.serveHead(now, q)
	}
}

// serveBulk gives turns until the batch has as many bulk requests as it may.
func (s *scheduler) serveBulk(now protocol.Time) {
	b := s.backlog
	limit := s.shares.bulkLimit(now, len(b.order))
	for s.host.hasSpace() && s.shares.bulk < limit {
		q := b.nextTurn()
		if q == nil {
			return
		}
		s.creditor.NoteWait(b.beginTurn(now, q))
		s.host.passIfMoved(q)
		end := min(s.shares.bulk+protocol.TurnBytes, limit)
		for it := q.head(); it != nil && s.host.hasSpace() && s.shares.bulk < end; it = q.head() {
			cost := max(1, s.shares.costOf(it.msg, it.from.call != nil, now))
			s.shares.bulk += cost
			b.senders.charge(it.sender, int64(cost))
			s.host.serveHead(now, q)
		}
	}
}

// enqueue adds a request to the backlog.
func (s *scheduler) enqueue(now protocol.Time, it item) {
	log := it.msg.LogID()
	s.backlog.push(now, log, it, s.shares.of(log).isBulk(now))
}

// overtakes reports whether a request would take the place of those that wait for their turn. All
// but the appends of a bulk load may.
func (s *scheduler) overtakes(now protocol.Time, m protocol.Request) bool {
	return s.backlog.bulkWaits && m.MessageKind() == protocol.KindAppend && s.shares.of(m.LogID()).isBulk(now)
}

// hasSeveralLogs remembers longer than isMixed, because one turn of a crowded shard can take as
// long as mixedFor.
func (s *scheduler) hasSeveralLogs(now protocol.Time) bool {
	return len(s.backlog.order) > 1 || s.shares.mixed != 0 && now-s.shares.mixed < protocol.BulkFor
}

// serveHead processes the next request of a queue.
func (t *thread) serveHead(now protocol.Time, q *queue) {
	next := t.backlog.pop(q)
	if r, ok := next.msg.(*protocol.Read); ok && next.from.call != nil {
		next.from.call.read = r
	}
	if t.authorize(next.msg, next.from, "") { // the shard may have learned the log's name meanwhile
		t.step(now, next.msg, next.from)
	}
	t.dequeued(q.log, &next)
	t.backlog.recycle(&next)
}
