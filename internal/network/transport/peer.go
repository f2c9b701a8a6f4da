package transport

import (
	"context"
	"sync/atomic"

	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// fallbackAfter is how long a node may be silent before messages go to the node's well-known
	// port again.
	fallbackAfter = 100 * protocol.Millisecond
	// lookupAfter is how long a node may be silent before its address is looked up again.
	lookupAfter = 1000 * protocol.Millisecond
)

// Peer is one endpoint's view of one node. The handler must not call a Peer's methods concurrently.
//
// An append can reach a node by three paths, so it still arrives if the network blocks one:
//
//	datagram   if it fits; this is the fastest path
//	stream     if it does not fit, or datagrams go unanswered; TCP to the log's shard
//	HTTP       if there is no session or no stream, or the stream delivered no reply
//
// A reply takes the same path as its request.
type Peer struct {
	Node        *Node
	Incarnation protocol.Incarnation

	endpoint *Endpoint
	lane     atomic.Pointer[lane] // nil until a reply names the port of the log's shard
	// lastLane outlasts a silence. A slow shard is where it was, and a restart ends its streams
	// anyway.
	lastLane *lane
	http     httpQueue

	unansweredSince           protocol.Time // first send since the last reply, or 0
	refusedAt                 protocol.Time // first reply of a stranger since the last lookup, or 0
	streamed                  map[protocol.LSN]streamedAppend
	keptStreamed              int // size of streamed after its last pruning, which keeps pruning rare
	light, bulk               flow
	relayedLight, relayedBulk flow // the appends that a forwarder's streams carry for this peer
	large                     largeDatagrams
	carried                   protocol.Send // the streamed run that InTransit found last
	askedAt                   protocol.Time // see AsksForShard
	charged                   int64         // see Charge
	// shard is the lane whose load includes charged. The queue for room reads it too.
	shard atomic.Pointer[lane]

	// See stuck.go.
	owedSince protocol.Time         // when the node began to owe the log an ack, or 0
	stuck     bool                  // charged is in the stuck part of the budget
	followed  atomic.Pointer[pulse] // of the log's shard, for the queue for room
}

// Connect returns a peer for each member, in order. The first context, ctx, limits the address
// lookups. When the second context, lifetime, ends, the peers stop making HTTP requests.
func (e *Endpoint) Connect(ctx, lifetime context.Context, members protocol.Ensemble) []*Peer {
	peers := make([]*Peer, len(members))
	for i, n := range e.transport.LocateAll(ctx, members) {
		peers[i] = &Peer{Node: n, Incarnation: members[i].Incarnation, endpoint: e, http: httpQueue{ctx: lifetime}}
		if at := n.location.Load(); at != nil {
			peers[i].keys(e.transport.Now(), at) // starts to make a session if one is needed
		}
	}
	return peers
}

// Succeed lets a new peer begin with the shard that an earlier one for the same log has found.
// Without it, the first large appends could not go on a stream. The earlier peer may be nil.
func (p *Peer) Succeed(earlier *Peer) {
	if earlier == nil {
		return
	}
	if l := earlier.lane.Load(); l != nil && l.incarnation == p.Incarnation {
		p.lastLane = l
		p.lane.Store(l)
	}
}

// Silent reports whether the node has been silent since the last message was sent to it.
func (p *Peer) Silent() bool { return p.unansweredSince != 0 }

// Gone reports whether the node has been silent for so long that its last reply may be outdated.
func (p *Peer) Gone(now protocol.Time) bool { return p.Silent() && now-p.unansweredSince > lookupAfter }

// OnReply records a reply from the node, and the shard that sent it.
func (p *Peer) OnReply(h wire.Header) {
	p.unansweredSince = 0
	key := laneKey{h.Incarnation, h.ReplyTo}
	if l := p.lane.Load(); h.ReplyTo != 0 && (l == nil || l.laneKey != key) {
		p.lastLane = p.endpoint.transport.lanes.findOrAdd(key, p.Node)
		p.lane.Store(p.lastLane)
	}
}

// AsksForShard reports whether the caller should send a datagram, so that its reply names the log's
// shard. A reply by HTTP does not, so a log with only large appends would never get a stream.
func (p *Peer) AsksForShard(now protocol.Time) bool {
	if p.lastLane != nil && !p.dialFailed(now) || p.askedAt != 0 && now-p.askedAt < fallbackAfter {
		return false
	}
	p.askedAt = now
	return true
}

// OnAck records an acknowledgement whose header names the peer's incarnation.
func (p *Peer) OnAck(now protocol.Time, h wire.Header, a *protocol.Ack) {
	if a.Status == protocol.StatusWrongIncarnation {
		if p.refusedAt == 0 {
			p.refusedAt = now
		}
		p.endpoint.transport.suspect(p.Node)
		return
	}
	p.OnReply(h)
	if a.Kind == protocol.AckAppend {
		if a.Status == protocol.StatusOK {
			p.noteCredit(now, int64(a.Credit))
			p.noteStored(now)
		}
		p.onStreamedAck(now, a)
		p.large.onAck(now, a.First)
	}
}

// OnLookup applies the result of a lookup. A request may have been refused because a different
// incarnation is now at the peer's address. OnLookup returns true if the lookup began after such a
// refusal and can therefore explain it.
func (p *Peer) OnLookup(l Lookup) (explains bool) {
	if l.node != p.Node {
		return false
	}
	if l.changed {
		p.lane.Store(nil)
	}
	if explains = p.refusedAt != 0 && p.refusedAt <= l.began; explains {
		p.refusedAt = 0
	}
	return explains
}

// Relocate switches back to the node's well-known port and looks up the node's address again.
func (p *Peer) Relocate() {
	p.lane.Store(nil)
	p.endpoint.transport.suspect(p.Node)
}

// locate returns the node's location for a send, or nil. It also reacts to a long silence.
func (p *Peer) locate(now protocol.Time) *location {
	if p.unansweredSince == 0 {
		p.unansweredSince = max(now, 1)
	}
	at := p.Node.location.Load()
	switch silence := now - p.unansweredSince; {
	case at == nil || silence > lookupAfter+p.Grace():
		p.Relocate()
	case silence > fallbackAfter:
		p.lane.Store(nil) // a restart may have changed the port; the well-known port forwards
	}
	return at
}

func (p *Peer) address(at *location) ring.Addr {
	if l := p.lane.Load(); l != nil {
		return at.addr.WithPort(l.port)
	}
	return at.addr
}

// Send queues a request that is addressed to the peer's incarnation. It uses HTTP if the request
// does not fit a datagram. An error means that the request cannot be encoded.
func (p *Peer) Send(now protocol.Time, out *Outbox, request protocol.Request) error {
	at := p.locate(now)
	if at == nil {
		return nil
	}
	keys, ok := p.keys(now, at)
	if !ok {
		return p.Post(request)
	}
	m := p.endpoint.transport.newMessage(out, min(at.limit, wire.SafeDatagramBytes))
	if m.writer.Message(request) != nil {
		return p.Post(request)
	}
	m.buf = m.writer.Buffer()
	blocked := p.Node.path.blocksUDP()
	out.add(p, at, p.target(at, keys, blocked), m)
	if blocked || p.probeDue(now) {
		return p.Post(request)
	}
	return nil
}

// SendDatagram queues a request in a new datagram. It returns false if the request does not fit, or
// if the node's address or session is missing. The last argument is an optional second request,
// which joins the same datagram if it is not nil and there is room.
func (p *Peer) SendDatagram(out *Outbox, request, optional protocol.Request) bool {
	at := p.Node.location.Load()
	if at == nil {
		return false
	}
	keys, ok := p.keys(p.endpoint.transport.Now(), at)
	if !ok {
		return false
	}
	m := p.endpoint.transport.newMessage(out, p.Node.path.limit(at))
	if m.writer.Message(request) != nil {
		return false
	}
	if optional != nil {
		_ = m.writer.Message(optional) // a failure leaves the packet as it was
	}
	m.buf = m.writer.Finish()
	out.buffers.bytes += m.Len()
	to := p.target(at, keys, false)
	out.buffers.addPacket(&to, [wire.HeaderBytes]byte(m.buf), m)
	return true
}

// SendAppend queues an append on the best path. It returns true if the append needed a stream but
// no stream was open.
func (p *Peer) SendAppend(now protocol.Time, out *Outbox, m *Message) (noStream bool) {
	at := p.locate(now)
	if at == nil {
		return false
	}
	keys, ok := p.keys(now, at)
	if !ok {
		p.postAppend(m)
		return true
	}
	path, again := &p.Node.path, m.run.Again
	large, blocked := m.Len() > wire.SafeDatagramBytes, path.blocksUDP()
	streams := !again && (large && p.prefersStream() || p.lagsOnStream(now))
	if streams && p.stream(now, out, at, p.target(at, keys, false), m) {
		return false
	}
	if large && m.Len() <= at.limit {
		p.countLarge(now, again)
	}
	// A large retransmission takes both paths, because either may have lost the first copy.
	if m.Len() <= path.limit(at) || again && m.Len() <= at.limit {
		out.add(p, at, p.target(at, keys, again || blocked), m)
		if !blocked && !(large && again) {
			if p.probeDue(now) {
				p.postAppend(m)
			}
			return false
		}
	} else if !blocked && m.Len() <= at.limit && p.beginTrial(now, m.run.From) {
		out.add(p, at, p.target(at, keys, true), m)
	}
	return p.sendByTCP(now, out, at, keys, m)
}

// probeDue reports whether a message to a silent node should also go by HTTP.
func (p *Peer) probeDue(now protocol.Time) bool {
	// A node that owes an answer by HTTP is slow, and further requests would make it slower.
	silent := now-p.unansweredSince > fallbackAfter+p.Grace()
	return silent && p.Node.path.beginProbe(now) && p.Node.postedMessages.Load() == 0
}
