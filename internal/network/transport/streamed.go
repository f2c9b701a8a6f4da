package transport

import (
	"maps"

	"github.com/btrlog/btrlog/internal/auth/seal"
	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/protocol"
)

// This file chooses the stream for an append, and decides when a streamed append is lost.
//
// A stream delivers in order, so an append waits for everything that was sent before it. A lane
// therefore has two streams for appends. Each log may have only lightBytes unanswered on the light
// stream, and sends the rest on the bulk stream. A database's commit then never waits for another
// log's import.
//
// The writer retransmits after a timeout, but TCP is usually still delivering the first copy. A
// second copy would only add to the queue of a slow link. It is sent only in these cases:
//
//   - The node has acknowledged a later append from the same stream. The first copy was then
//     dropped because the stream's backlog was full. The second copy also goes on a stream.
//   - The stream has closed, or the node has answered much later appends of other logs. The second
//     copy goes by HTTP.
//   - The stream has long delivered no reply to any log. Either the node or the connection stands
//     still, so one append goes by HTTP to find out. The others follow only if the node answers
//     by another path, and the stream stays silent.
//
// The same rules hold for an append on a forwarder's stream, but each peer of the forwarder keeps
// its own record and flow. The forwarder's acks say nothing about the peer, so they must not make
// the peer wait longer. The second copy goes on the peer's own stream, which has not failed.

const (
	// lightBytes is how much of one log may be unanswered on the light stream.
	lightBytes = 128 << 10
	// lagBytes is how much of one log may be unanswered on streams while it still sends datagrams.
	lagBytes = 16 << 10
	// bridgedMessages is how many appends may go to a node by HTTP until its shard's port is known.
	bridgedMessages = 8
	// crowdedBytes is the load of a node above which large datagrams could overflow its socket.
	crowdedBytes = 1 << 20
	// streamPatience is how long a stream may take to deliver a reply. An append gets more time for
	// its size at streamRate, in bytes per second.
	streamPatience = 400 * protocol.Millisecond
	streamRate     = 4 << 20
	// crowdedPatience is how much longer than usual a crowded node may take, at least.
	crowdedPatience = 2000 * protocol.Millisecond
	// maxStreamed is the number of unanswered appends above which expired ones are forgotten.
	maxStreamed = 4096
	// streamBacklog bounds the bytes that wait for one stream. It holds a writer's default window
	// twice, so that a node can lag by a whole window without losing appends.
	streamBacklog = 32 << 20
)

// flow counts one peer's appends on one stream.
type flow struct {
	stream   *stream // nil if the stream is a forwarder's; the acks are then datagrams
	sent     int64   // bytes
	answered int64   // the value of sent just after the latest answered append was sent
	lastSend protocol.Time
	lastAck  protocol.Time // when the node last acknowledged one of them
}

func (f *flow) unanswered() int64 { return f.sent - f.answered }

// awaited is like unanswered, but leaves out a flow that is so old that it may never be answered.
func (f *flow) awaited(now protocol.Time) int64 {
	if now-f.lastSend >= streamPatience {
		return 0
	}
	return f.unanswered()
}

// streamedAppend is an append on a stream that has no reply yet.
type streamedAppend struct {
	on       ring.Addr
	flow     *flow
	last     protocol.LSN
	end      int64 // flow.sent, including this append
	sentAt   protocol.Time
	patience protocol.Time
}

func (s *streamedAppend) relayed() bool { return s.flow.stream == nil }

func (s *streamedAppend) overtaken() bool { return s.end <= s.flow.answered }

// deadline returns when the log has waited long enough for a reply.
func (s *streamedAppend) deadline() protocol.Time { return max(s.sentAt, s.flow.lastAck) + s.patience }

// bypassed reports whether the node has answered by another path while the stream stayed silent.
func (s *stream) bypassed() bool { return s.heardAt.Load() < s.passedAt.Load() }

// stalled reports whether a bypassed stream has stayed silent for several times as long as that
// answer took. A node that is merely slow answers on its paths in any order.
func (s *stream) stalled(now protocol.Time) bool {
	passed := s.passedAt.Load()
	return s.bypassed() && int64(now) >= passed+4*(passed-s.probedAt.Load())
}

// nodeAnswered notes that the node has answered an append, by any path.
func (s *stream) nodeAnswered(now protocol.Time) {
	if s.heardAt.Load() < s.probedAt.Load() && !s.bypassed() {
		s.passedAt.Store(int64(now))
	}
}

// prefersStream reports whether even an append that fits a large datagram should go on a stream.
func (p *Peer) prefersStream() bool {
	l := p.lastLane
	load, _ := p.Node.budget.rivals(p.stuck)
	crowded := p.credit() != 0 || load > crowdedBytes
	return crowded && l != nil && !l.light.bypassed() && !l.bulk.bypassed()
}

// lagsOnStream reports whether the node has a backlog of the log's appends on a stream that works.
// Even a small append must then queue behind them. A datagram would overtake them, and its ack
// would make them look lost. The node would also have to store them all as holes, which is slow.
func (p *Peer) lagsOnStream(now protocol.Time) bool {
	l := p.lastLane
	return p.light.awaited(now)+p.bulk.awaited(now) > lagBytes && !l.light.bypassed() && !l.bulk.bypassed()
}

// lost reports whether an append that was not overtaken needs a second copy.
func (p *Peer) lost(now protocol.Time, s *streamedAppend) bool {
	switch on := s.flow.stream; {
	case !p.endpoint.transport.socket.Alive(s.on):
		return true
	case now < s.deadline():
		return false
	case on != nil && on.dialing.Load() && now < s.deadline()+crowdedPatience:
		return false
	case now < s.deadline()+p.Grace():
		return false
	case s.relayed():
		return true
	case on.bypassed():
		return on.stalled(now)
	case p.Node.postedMessages.Load() > 0:
		return false // the node is slow by HTTP too, and more requests would make it slower
	case protocol.Time(on.readTo.Load()) >= s.deadline():
		return true
	default:
		return now >= protocol.Time(max(on.heardAt.Load(), on.probedAt.Load()))+s.patience
	}
}

// InTransit reports whether a stream still carries record x, so that a second copy would be wasted.
// It finds a record in the middle of a message only if it was last asked about that message.
func (p *Peer) InTransit(now protocol.Time, x protocol.LSN) bool {
	s, ok := p.streamed[x]
	if ok {
		p.carried.From, p.carried.To = x, s.last
	} else if p.carried.From < x && x <= p.carried.To {
		s, ok = p.streamed[p.carried.From]
	}
	return ok && !s.overtaken() && !p.lost(now, &s)
}

// onStreamedAck notes the reply to an append, if that append went on a stream.
func (p *Peer) onStreamedAck(now protocol.Time, a *protocol.Ack) {
	if l := p.lastLane; l != nil {
		l.light.nodeAnswered(now)
		l.bulk.nodeAnswered(now)
		p.endpoint.transport.replaceIfDead(now, &l.light)
		p.endpoint.transport.replaceIfDead(now, &l.bulk)
	}
	s, ok := p.streamed[a.First]
	if !ok {
		return
	}
	delete(p.streamed, a.First)
	p.Node.noteDelay(now - s.sentAt)
	// A refusal proves nothing about earlier appends, which may still wait in the node's queue.
	// Nor does the ack of a copy that went by another path, because the stream may have stalled.
	if a.Status == protocol.StatusOK && (s.relayed() || s.flow.stream.heardAt.Load() >= int64(now)) {
		s.flow.answered, s.flow.lastAck = max(s.flow.answered, s.end), now
		if on := s.flow.stream; on != nil && int64(s.sentAt) > on.readTo.Load() {
			on.readTo.Store(int64(s.sentAt))
		}
	}
	if len(p.streamed) == 0 {
		p.light.answered, p.bulk.answered = p.light.sent, p.bulk.sent
	}
}

func (p *Peer) sendByTCP(
	now protocol.Time, out *Outbox, at *location, keys *seal.Channels, m *Message,
) (noStream bool) {
	if s, ok := p.streamed[m.run.From]; ok && !s.overtaken() {
		if !p.lost(now, &s) {
			return false
		}
		delete(p.streamed, m.run.From)
		if on := s.flow.stream; on != nil {
			if !on.bypassed() {
				on.probedAt.Store(int64(now))
			}
			p.postAppend(m)
			return false
		}
	}
	if !p.stream(now, out, at, p.target(at, keys, false), m) {
		// HTTP is many times slower, so a burst does better to wait for its retransmission.
		if p.Node.postedMessages.Load() < bridgedMessages || p.Node.path.blocksUDP() || p.dialFailed(now) {
			p.postAppend(m)
		}
		return true
	}
	return false
}

// dialFailed reports whether a stream to the log's shard has just failed to open.
func (p *Peer) dialFailed(now protocol.Time) bool {
	l := p.lastLane
	return l != nil && int64(now) < max(l.light.redialAt.Load(), l.bulk.redialAt.Load())
}

// stream queues an append on one of the peer's streams. It returns false if none is open.
func (p *Peer) stream(now protocol.Time, out *Outbox, at *location, to target, m *Message) bool {
	var f *flow
	if to.to, f = p.chooseStream(now, m.Len()); f == nil {
		return false
	}
	p.noteStreamed(now, to.to, f, m)
	out.add(p, at, to, m)
	return true
}

// noteRelayed records an append for p that the forwarder has just queued on one of its streams.
func (p *Peer) noteRelayed(now protocol.Time, forwarder *Peer, m *Message) {
	s, f := forwarder.streamed[m.run.From], &p.relayedLight
	if s.flow == &forwarder.bulk {
		f = &p.relayedBulk
	}
	p.noteStreamed(now, s.on, f, m)
}

// noteStreamed records an append that is in transit on a stream.
func (p *Peer) noteStreamed(now protocol.Time, on ring.Addr, f *flow, m *Message) {
	if p.streamed == nil {
		p.streamed = make(map[protocol.LSN]streamedAppend)
	}
	if len(p.streamed) > maxStreamed+2*p.keptStreamed { // the node may have died
		maps.DeleteFunc(p.streamed, func(_ protocol.LSN, s streamedAppend) bool {
			return s.overtaken() || now >= s.deadline()
		})
		p.keptStreamed = len(p.streamed)
	}
	f.sent, f.lastSend = f.sent+int64(m.Len()), now
	transfer := protocol.Time(m.Len()) * 1000 * protocol.Millisecond / streamRate
	p.streamed[m.run.From] = streamedAppend{on, f, m.run.To, f.sent, now, streamPatience + transfer}
}

// chooseStream returns the stream for an append of the given size. The flow is nil if there is no
// stream. The light stream stands in if the bulk stream cannot be opened.
func (p *Peer) chooseStream(now protocol.Time, size int) (ring.Addr, *flow) {
	l, t := p.lastLane, p.endpoint.transport
	if l == nil {
		return ring.Addr{}, nil
	}
	light := int64(size) + p.light.awaited(now)
	// A log with a backlog stays on the bulk stream, or its appends would overtake each other.
	if light > lightBytes || p.bulk.unanswered() > lightBytes {
		if to, ok := t.earlyStream(l, &l.bulk); ok {
			p.bulk.stream = &l.bulk
			return to, &p.bulk
		}
	}
	if to, ok := t.earlyStream(l, &l.light); ok {
		p.light.stream = &l.light
		return to, &p.light
	}
	return ring.Addr{}, nil
}

// HasStream reports whether there is a stream to the log's shard. It opens one if necessary.
func (p *Peer) HasStream() bool {
	l := p.lastLane
	if l == nil {
		return false
	}
	_, ok := p.endpoint.transport.earlyStream(l, &l.light)
	return ok
}
