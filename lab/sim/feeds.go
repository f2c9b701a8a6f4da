package sim

import (
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
)

// In worlds with followers, nodes take subscriptions, and writers announce their commits to the
// nodes at which a reader waits. This follows feeds.go of a real node, without its pauses.

// feed is one log that is followed. It outlasts its subscribers.
type feed struct {
	log         protocol.LogID
	subscribers []subscriber
	pushed      protocol.LSN
	until       protocol.Time
}

type subscriber struct {
	to    endpoint
	wake  protocol.LSN // the watermark that it waits for; zero if it wants records
	until protocol.Time
}

func (n *node) feedOf(log protocol.LogID) *feed {
	if i := slices.IndexFunc(n.feeds, func(f *feed) bool { return f.log == log }); i >= 0 {
		return n.feeds[i]
	}
	return nil
}

func (n *node) polled(log protocol.LogID) bool {
	return slices.ContainsFunc(n.parked, func(p parkedRead) bool { return p.read.Log == log })
}

// followed reports whether a reader waits for a log's next commit.
func (n *node) followed(log protocol.LogID) bool {
	f := n.feedOf(log)
	return n.world.params.followers && (f != nil && len(f.subscribers) > 0 || n.polled(log))
}

// noteForFeeds returns the request to step in the place of m, or nil if none is needed.
func (n *node) noteForFeeds(from endpoint, m protocol.Request) protocol.Request {
	if !n.world.params.followers {
		return m
	}
	f := n.feedOf(m.LogID())
	switch m := m.(type) {
	case *protocol.Read:
		if m.Req == protocol.SubscribeReq {
			return n.subscribe(from, m)
		}
		if m.Req == protocol.UnsubscribeReq && f != nil {
			f.remove(from, 0)
		}
	case *protocol.Watermark:
		polled := n.polled(m.Log)
		if f == nil && !polled || !n.core.Machine().Announce(m) {
			break
		}
		n.world.counters.add(&n.world.counters.Announcements)
		if !polled {
			return nil
		}
		return &protocol.Watermark{Log: m.Log, Epoch: m.Epoch, Incarnation: m.Incarnation}
	}
	return m
}

// subscribe returns the read whose reply accepts a subscription. It declines by returning m.
func (n *node) subscribe(from endpoint, m *protocol.Read) *protocol.Read {
	watermark, known := n.core.Machine().Readable(m.Log)
	if !known {
		return m
	}
	f := n.feedOf(m.Log)
	if f == nil {
		f = &feed{log: m.Log, pushed: watermark}
		n.feeds = append(n.feeds, f)
	}
	f.until = n.world.now + protocol.SubscriptionLife
	f.remove(from, m.To)
	if m.To == 0 || m.To > watermark {
		f.subscribers = append(f.subscribers, subscriber{from, m.To, f.until})
	}
	return f.read(f.pushed + 1)
}

func (f *feed) remove(to endpoint, wake protocol.LSN) {
	f.subscribers = slices.DeleteFunc(f.subscribers, func(s subscriber) bool { return s.to == to && s.wake == wake })
}

// read returns a read of the records from an LSN up to the feed's position.
func (f *feed) read(from protocol.LSN) *protocol.Read {
	return &protocol.Read{Log: f.log, Req: protocol.PushReq, From: from, To: f.pushed}
}

// pushFeeds adds the pushes that are due to the batch.
func (n *node) pushFeeds() {
	w := n.world
	n.feeds = slices.DeleteFunc(n.feeds, func(f *feed) bool { return w.now >= f.until || n.of(f.log) != n })
	for _, f := range n.feeds {
		if n.frozen == f.log {
			continue
		}
		from := f.pushed + 1
		f.pushed, _ = n.core.Machine().Readable(f.log)
		if from > f.pushed {
			continue
		}
		var kept []subscriber
		for _, s := range f.subscribers {
			switch {
			case w.now >= s.until:
			case s.wake == 0:
				n.core.Step(w.now, protocol.Peer(s.to), f.read(from))
				kept = append(kept, s)
			case s.wake <= f.pushed:
				n.core.Step(w.now, protocol.Peer(s.to), f.read(f.pushed+1))
			default:
				kept = append(kept, s)
			}
		}
		f.subscribers = kept
	}
}

// follower subscribes to a log at one member after another. With a node, it stays at that one.
func (w *world) follower(l *simLog, only *node) {
	w.newClient("follower", func(c *client) {
		r := &readerActor{client: c, log: l, pos: 1}
		for !l.deleted {
			c.proc.sleep(between(c.rng, millisecond, 60*millisecond))
			if only != nil {
				r.listen(only.id, 0)
			} else if _, e, err := c.load(l); err == nil && len(e) > 0 {
				r.listen(e[c.rng.IntN(len(e))].Node, pick(c.rng, 0, 0, 0, r.pos))
			}
		}
	})
}

// listen subscribes at a node, and checks what that pushes for a while. Other readers check the
// records that it misses.
func (r *readerActor) listen(at protocol.NodeID, wake protocol.LSN) {
	w := r.world
	r.send(at, &protocol.Read{Log: r.log.id, Req: protocol.SubscribeReq, To: wake})
	for end := w.now + between(r.rng, 100*millisecond, second); w.now < end; {
		r.idle(end)
		for m := r.nextReply(); m != nil; m = r.nextReply() {
			push, ok := m.(*protocol.ReadReply)
			if !ok || push.Req != protocol.PushReq || push.Status != protocol.StatusOK {
				continue
			}
			r.pos = max(r.pos, push.CLSN+1)
			w.check.watermark(r.log.id, r.pos-1, r.name)
			r.served(push)
			for _, rec := range push.Records {
				w.check.read(r.log.id, rec.LSN, rec.Data, r.name)
				w.counters.add(&w.counters.PushedRecords)
			}
		}
	}
	if r.rng.IntN(2) == 0 { // otherwise the subscription expires
		r.send(at, &protocol.Read{Log: r.log.id, Req: protocol.UnsubscribeReq})
	}
}

// announceToStale leaves a void copy on a followed node. The next epoch's watermarks then reach
// that node long before its activation does (H9).
func (a *writerActor) announceToStale() {
	w := a.world
	stale := w.nodes[0]
	if !a.takeOver() || !a.commitOne() {
		return
	}
	w.follower(a.log, stale)
	a.pump(w.now + 100*millisecond)
	a.strand()
	if !a.takeOver(stale) {
		return
	}
	w.net.starved = append(w.net.starved,
		starvation{1<<classOpen | 1<<classActivate | 1<<classAppend, stale.endpoint, w.now + second, second})
	a.cutOff()
	if a.commitOne() {
		a.pump(w.now + 2*second)
	}
}
