package node

import (
	"time"

	"github.com/btrlog/btrlog/internal/node/proxy"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard"
)

// The end of a thread's batch: its write, which may overlap with others, and its replies.

// batch is what the thread keeps of a batch from its end until its replies.
type batch struct {
	origins                          []origin
	began, ended                     protocol.Time
	messages, appends, records, load int
	sampled                          sampled
	// forced is false if the batch is acknowledged from memory. wrote is set if it has a forced
	// write, and beside if another batch was in flight when it ended.
	forced, wrote, beside bool
}

// commit ends the batch that began at the given time, and returns the current time. If it can, it
// only starts the batch's write, and leaves the replies to land. Otherwise it waits for the earlier
// writes and for this one. The core returns replies only for a written batch, so clients cannot
// observe the batch earlier.
func (t *thread) commit(turn protocol.Time, messages int) (protocol.Time, error) {
	flying := t.core.InFlight()
	if flying > 0 && t.core.Idle() && len(t.origins) == 0 {
		return turn, t.outbox.queue()
	}

	before := t.core.Stats()
	b := batch{began: turn, ended: t.node.now(), messages: messages, appends: t.metrics.Appends,
		sampled: t.tracer.sampled, beside: flying > 0}
	t.metrics.Appends = 0
	t.tracer.lsn = 0
	t.pipeline.weigh(t.core, &b, before.Records)

	if !t.walking {
		if next, started := t.pipeline.overlap(t.core, &b, t.origins); started {
			t.origins = next
			return b.ended, t.outbox.queue()
		}
	}

	began := b.ended
	if flying > 0 {
		if err := t.pipeline.land(t.core, 0); err != nil {
			return turn, err
		}
		before = t.core.Stats()
		began = t.node.now()
		b.beside = false
	}
	answers, err := t.core.Commit(began)
	if err != nil {
		return turn, err
	}
	after := t.core.Stats()
	t.vitals.noteFull(after.Full)
	// A batch that wrote nothing, such as a batch of duplicates, counts as forced.
	b.wrote = after.ForcedCommits > before.ForcedCommits
	b.forced = b.wrote || after.Commits == before.Commits
	b.origins = t.origins
	t.origins = t.origins[:0]
	return t.answer(&b, answers, began)
}

// answer routes each reply of a written batch to its HTTP call or to the outbox, and wakes the long
// polls whose watermark has risen. It records the latencies of the batch, whose write began at the
// given time, and returns the current time.
func (t *thread) answer(b *batch, answers shard.Answers, began protocol.Time) (protocol.Time, error) {
	now := t.node.now()
	written := time.Duration(now - b.ended)
	if b.wrote {
		t.pipeline.policy.Wrote(time.Duration(now-began), b.load, b.beside)
	}
	if len(b.origins) > 0 {
		t.counters.batches.Add(1)
		if t.node.cfg.Observer != nil {
			t.node.cfg.Observer.Batch(t.index, b.messages, b.records, written)
		}
	}
	for i := range answers.Acks {
		a := &answers.Acks[i]
		t.metrics.CountReply(a.Ack.Answers(), a.Ack.Status)
		if a.Ack.Status == protocol.StatusConflict {
			t.conflict(&a.Ack)
		}
		o := &b.origins[a.To-1]
		a.Ack.RetryAfter = o.by.pause(t.index, now)
		a.Ack.Followed = t.followed(a.Ack.Log)
		a.Ack.Credit = t.scheduler.creditor.grant(o.by.tenant(), &t.backlog.senders)
		if o.call != nil {
			o.call.ack = a.Ack
			o.call.end(callAck)
			o.call = nil
		} else {
			t.outbox.ack(o.remote, &a.Ack)
		}
		if t.parkedCount > 0 {
			t.unpark(a.Ack.Log)
		}
	}
	for i := range answers.Replies {
		r := &answers.Replies[i]
		o := &b.origins[r.To-1]
		if *o == (origin{}) {
			t.pushFeed(now, r)
		} else {
			t.reply(b.ended, r, o)
		}
	}
	// End the HTTP calls that got no reply. Their requests were malformed or rolled back.
	for i := range b.origins {
		if c := b.origins[i].call; c != nil {
			t.counters.lost.Add(1)
			c.end(callLost)
		}
	}
	clear(b.origins)
	b.origins = b.origins[:0]
	err := t.outbox.queue()
	end := t.node.now()
	if b.appends > 0 {
		if b.sampled.lsn != 0 {
			t.tracer.done(b, written, time.Duration(end-now))
		}
		t.metrics.Times(b.appends, b.forced, time.Duration(b.ended-b.began), written, time.Duration(end-now))
	}
	return end, err
}

// reply sends one reply, or parks it.
func (t *thread) reply(now protocol.Time, r *protocol.ReplyOut, o *origin) {
	// A long poll, or a session that is not swept yet, outlasts the check of its credential.
	if r.Msg.Answers() == protocol.KindRead {
		if err := o.by.lapsed(); err != nil {
			if c := o.call; c != nil {
				c.refusal, o.call = err, nil
				c.end(callRefused)
			}
			return
		}
	}
	t.metrics.CountReply(r.Msg.Answers(), r.Msg.Outcome())
	if o.call == nil {
		limit := t.outbox.limit(o.to)
		if len(r.Refs) > 0 {
			limit = min(limit, maxDatagramReply)
		}
		fillDatagram(t.core.View(), r, limit)
		if m, ok := r.Msg.(*protocol.ReadReply); ok {
			o.by.Charge(proxy.ReadBytes, payloadBytes(m))
		}
		t.outbox.message(o.remote, r.Msg)
		return
	}
	c := o.call
	o.call = nil
	if m, ok := r.Msg.(*protocol.ReadReply); ok && c.until != 0 && m.Status == protocol.StatusOK &&
		m.CLSN <= c.waitAbove && now < c.until {
		if t.parkedCount < maxParked {
			t.park(m.Log, origin{o.remote, c})
			return
		}
	}
	c.reply, c.view = *r, t.core.View()
	c.end(callReply)
}

// maxDatagramReply bounds the bytes that a thread reads from its store for one reply, even if the
// network allows larger datagrams.
const maxDatagramReply = 16 << 10
