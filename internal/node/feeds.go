package node

import (
	"maps"
	"time"

	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/node/proxy"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard"
)

// # Subscriptions
//
// A follower wants each record as soon as it is committed. With long polls, every follower costs
// the node a request and a read for each commit. With a subscription, the node reads new records
// once and pushes them to all followers. That work falls on the shard's thread, which appends need
// too, so a subscription promises little: a push may be lost or leave records out, and the follower
// reads what it lacks.
//
// To the state machine, a subscription is only a series of ordinary reads that the thread makes on
// the followers' behalf. [feeds] holds a [feed] for each followed log, with one position for all
// its subscribers. A [subscriber] is a TCP stream, which the followers of one client share. In the
// client, transport.Subscription queues the pushes, and the follower of package read consumes them.
//
// # The path of a record
//
//  1. A follower that has read to the end of the log sends one node a read with
//     [protocol.SubscribeReq]. [thread.subscribe] registers it, and replies with the feed's
//     position, up to which the follower must read for itself.
//  2. The node's acks now tell the writer that the log is followed. A node would otherwise learn of
//     a commit only with the next append, or when the writer is idle. The writer announces each
//     commit to this node at once ([protocol.Writer.TellFollowers]), unless its appends follow so
//     closely that they carry the news anyway.
//  3. [thread.noteForFeeds] passes the announcement to [protocol.Shard.Announce], which keeps it in
//     memory. Storing it would make the writer's next append wait for that write.
//  4. At the end of the turn, [thread.readForFeeds] adds one read to the batch for each feed whose
//     watermark has risen.
//  5. After the batch's acks, [thread.pushFeed] encodes the reply once and sends it to each
//     subscriber. It checks that the subscriber's credential is still valid, and charges its quota.
//  6. The follower accepts the push as it would the reply to any read. Each push names the last LSN
//     that no later one will carry. If the follower is not that far, it fetches the gap as a scan
//     does. Only such reads deal with trims, losses and the archive.
//
// Each push is followed by a pause that is several times its cost, and the next one carries all
// that was committed meanwhile. If that is much, it carries only the watermark, and the followers
// read by HTTP, beside the thread. The pause is longer if the writer has appended again before its
// last commit was pushed. Such a writer is in a hurry, and is not waiting for a follower.
//
// # Invariants
//
//   - A push contains only what a read at that moment would return, so it shows no uncommitted or
//     void record (S4). A node takes an announcement only in its activated epoch (P7).
//   - Acks, opens and archiving use only the stored watermark (P9). A restart may forget an
//     announcement, but the records that were served under it were committed.
//   - The node keeps nothing for a subscriber that is slow, and never sends a push again. A stream
//     drops what exceeds its backlog (ST1), so no follower can delay an append by not reading.
//   - A subscription ends after [protocol.SubscriptionLife] unless it is renewed, so a dead client
//     leaves nothing behind. When a log changes shards, [thread.resubscribe] passes its
//     subscriptions on.
//
// # When a node does not push
//
// A node that hangs looks like a log that is idle. A follower that hears nothing for a moment
// therefore also subscribes at a second node, preferably in another zone, as a hedge. It asks that
// node only for one push, without records, when the watermark reaches the awaited LSN. If that push
// comes and the first node stays silent, the follower changes nodes. Subscribing to the records at
// both would carry every record of a slow log twice.
//
// A shard declines a subscription to a log that it has not activated, and any beyond
// [maxSubscribers]. The follower then uses long polls, as it does while it lacks a stream to the
// node.

const (
	// maxSubscribers bounds the subscriptions of one shard. Further followers use long polls.
	maxSubscribers = 4096
	// maxPushRecords and maxPushBytes bound the records of one push.
	maxPushRecords = 512
	maxPushBytes   = 96 << 10
	// The pause after a push is pausePerPacket for each subscriber, and pausePerByte for each byte
	// sent. With more than maxPushPause, followers would take the node for hung.
	pausePerPacket = protocol.Time(100 * time.Microsecond)
	pausePerByte   = protocol.Time(4 * time.Nanosecond)
	maxPushPause   = 20 * protocol.Millisecond
	// hurriedPause is the least pause for a writer in a hurry, whose pauses are also doubled.
	hurriedPause = protocol.Millisecond
)

// feeds holds the subscriptions of a shard. Only its thread uses it.
type feeds struct {
	byLog       map[protocol.LogID]*feed
	touched     []*feed // their logs have had a message since their last push
	subscribers int

	// The thread reuses these for the requests that it makes itself.
	read      protocol.Read
	heartbeat protocol.Watermark
}

// feed is one log that is followed. It outlasts its subscribers, because the writer goes on
// announcing its commits for a while.
type feed struct {
	log         protocol.LogID
	subscribers map[subscriberKey]subscriber
	pushed      protocol.LSN  // the watermark of the last push
	pausedUntil protocol.Time // of the next push
	until       protocol.Time // when its last subscription expires
	touched     bool          // it is in feeds.touched
	hurried     bool          // an append has overtaken the next push
}

// subscriberKey identifies a subscription. All followers of a client share one.
type subscriberKey struct {
	stream, asked ring.Addr    // see remote
	wake          protocol.LSN // the watermark that it waits for; zero if it wants records
}

type subscriber struct {
	by    *caller
	until protocol.Time
}

// followed reports whether a reader waits for a log's next commit.
func (t *thread) followed(log protocol.LogID) bool {
	f := t.feeds.byLog[log]
	return f != nil && len(f.subscribers) > 0 || len(t.parked[log]) > 0
}

// noteForFeeds sees each request before its step. It returns the request to step in its place, or
// nil if none is needed.
func (t *thread) noteForFeeds(now protocol.Time, m protocol.Request, from origin) protocol.Request {
	f := t.feeds.byLog[m.LogID()]
	if read, ok := m.(*protocol.Read); ok {
		switch {
		case read.From != 0 || read.Raw || !from.to.IsStream():
		case read.Req == protocol.SubscribeReq:
			return t.subscribe(now, read, from.remote)
		case read.Req == protocol.UnsubscribeReq && f != nil:
			t.feeds.remove(f, subscriberKey{from.to, from.asked, 0})
		}
		return m
	}
	if f != nil {
		t.feeds.touch(f)
		if a, ok := m.(*protocol.Append); ok && a.CLSN > f.pushed {
			f.hurried = true
		}
	}
	w, ok := m.(*protocol.Watermark)
	if !ok {
		return m
	}
	polled := len(t.parked[w.Log]) > 0
	if f == nil && !polled || !t.core.Machine().Announce(w) {
		return m
	}
	// The ack of an announcement has no news, and would wake the writer in the middle of its next
	// commit. But an ack ends the long polls, and a client with several logs takes a shard that
	// owes it replies for busy.
	if !polled && from.call == nil && !t.scheduler.hasSeveralLogs(now) {
		return nil
	}
	t.feeds.heartbeat = protocol.Watermark{Log: w.Log, Epoch: w.Epoch, Incarnation: w.Incarnation}
	return &t.feeds.heartbeat
}

func (all *feeds) touch(f *feed) {
	if !f.touched {
		f.touched = true
		all.touched = append(all.touched, f)
	}
}

// subscribe begins or renews a subscription, and returns the read whose reply says so. It declines
// by returning m.
func (t *thread) subscribe(now protocol.Time, m *protocol.Read, from remote) *protocol.Read {
	all := &t.feeds
	watermark, known := t.core.Machine().Readable(m.Log)
	if !known {
		return m // the sender's right to read was not checked, because the log has no name here
	}
	f := all.byLog[m.Log]
	key := subscriberKey{from.to, from.asked, m.To}
	renews := false
	if f != nil {
		_, renews = f.subscribers[key]
	}
	if !renews && max(all.subscribers, len(all.byLog)) >= maxSubscribers {
		return m
	}
	if f == nil {
		f = &feed{log: m.Log, subscribers: map[subscriberKey]subscriber{}, pushed: watermark}
		all.byLog[m.Log] = f
	}
	f.until = now + protocol.SubscriptionLife
	if key.wake == 0 || key.wake > watermark {
		f.subscribers[key] = subscriber{from.by, f.until}
		if !renews {
			all.subscribers++
		}
	}
	all.touch(f) // a repair raises the watermark without a request
	return all.readOf(f, f.pushed+1)
}

// readOf returns a read of the records from an LSN up to the feed's position. There may be none.
func (all *feeds) readOf(f *feed, from protocol.LSN) *protocol.Read {
	all.read = protocol.Read{Log: f.log, Req: protocol.PushReq, From: from, To: f.pushed}
	return &all.read
}

func (all *feeds) remove(f *feed, key subscriberKey) {
	all.subscribers -= len(f.subscribers)
	delete(f.subscribers, key)
	all.subscribers += len(f.subscribers)
}

// readForFeeds adds a read to the batch for each feed whose push is due. Such a read has no origin,
// and its reply goes to push.
func (t *thread) readForFeeds(now protocol.Time) {
	all := &t.feeds
	paused := all.touched[:0]
	for _, f := range all.touched {
		watermark, _ := t.core.Machine().Readable(f.log)
		if watermark > f.pushed && now < f.pausedUntil {
			paused = append(paused, f)
			continue
		}
		from := f.pushed + 1
		f.pushed, f.touched = watermark, false
		if from > watermark || len(f.subscribers) == 0 {
			continue
		}
		if watermark-from >= maxPushRecords || !f.wantsRecords() {
			from = watermark + 1
		}
		t.origins = append(t.origins, origin{})
		t.core.Step(now, protocol.Peer(len(t.origins)), all.readOf(f, from))
	}
	clear(all.touched[len(paused):])
	all.touched = paused
}

func (f *feed) wantsRecords() bool {
	for key := range f.subscribers {
		if key.wake == 0 {
			return true
		}
	}
	return false
}

// nextPush returns when the first pause ends that holds a push back, but at most the given time.
func (all *feeds) nextPush(latest protocol.Time) protocol.Time {
	for _, f := range all.touched {
		latest = min(latest, f.pausedUntil)
	}
	return latest
}

// pushFeed sends the reply to a read of readForFeeds to the log's subscribers.
func (t *thread) pushFeed(now protocol.Time, r *protocol.ReplyOut) {
	m := r.Msg.(*protocol.ReadReply)
	f := t.feeds.byLog[m.Log]
	if f == nil {
		return
	}
	through := m.Through
	if view := t.core.View(); shard.ReplyBytes(view, r, maxPushBytes) < maxPushBytes {
		shard.FillReply(view, r, wire.MaxReplyBytes)
	}
	m.Fit(maxPushBytes)
	m.Through = through
	bytes := payloadBytes(m)
	records := t.outbox.encode(m)
	m.Records = nil
	var state []byte // encoded on first use

	var pause protocol.Time
	// Records go first. A follower whose stream also has the other kind of subscription would
	// otherwise learn of them too early, and read them.
	for _, wantsRecords := range [...]bool{true, false} {
		for key, s := range f.subscribers {
			if (key.wake == 0) != wantsRecords || key.wake > m.CLSN {
				continue
			}
			to := remote{key.stream, s.by, key.asked}
			served := t.outbox.socketOf(to).Alive(to.to) && s.by.lapsed() == nil
			if !served || !wantsRecords {
				t.feeds.remove(f, key)
			}
			if !served {
				continue
			}
			packet := records
			if !wantsRecords || !s.by.paysFor(bytes) {
				if state == nil {
					state = t.outbox.encode(m)
				}
				packet = state
			}
			t.outbox.shared(to, packet)
			pause += pausePerPacket + pausePerByte*protocol.Time(len(packet))
		}
	}
	if f.hurried {
		pause = max(2*pause, hurriedPause)
	}
	f.pausedUntil, f.hurried = now+min(pause, maxPushPause), false
}

// paysFor charges pushed records to the caller's tenant, unless that has used up its quota.
func (by *caller) paysFor(bytes int64) bool {
	if by != nil && by.Take(proxy.ReadBytes, 0) != nil {
		return false
	}
	by.Charge(proxy.ReadBytes, bytes)
	return true
}

// payloadBytes returns what a reply costs of a quota for reads.
func payloadBytes(m *protocol.ReadReply) (bytes int64) {
	for i := range m.Records {
		bytes += int64(len(m.Records[i].Data))
	}
	return bytes
}

// expire ends the subscriptions that were not renewed.
func (all *feeds) expire(now protocol.Time) {
	maps.DeleteFunc(all.byLog, func(_ protocol.LogID, f *feed) bool {
		for key, s := range f.subscribers {
			if now >= s.until {
				all.remove(f, key)
			}
		}
		return now >= f.until
	})
}

// resubscribe turns a log's subscriptions into requests again, which then reach the shard that
// owns the log after a handover.
func (t *thread) resubscribe(log protocol.LogID) {
	f := t.feeds.byLog[log]
	if f == nil {
		return
	}
	for key, s := range f.subscribers {
		t.feeds.remove(f, key)
		m := &protocol.Read{Log: log, Req: protocol.SubscribeReq, To: key.wake}
		from := origin{remote: remote{key.stream, s.by, key.asked}}
		t.scheduler.enqueue(t.shares.began, item{msg: m, size: m.MemoryBytes(), from: from})
	}
	delete(t.feeds.byLog, log)
}
