package transport

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/auth/seal"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

// This file is the client's side of forwarding. The state machines choose the forwarders. The
// transport only checks that a forwarder and its peers can be addressed right now.

// hop describes the way of a packet, as far as zones matter. It is zero if the client has no zone.
type hop struct {
	node *Node
	also [protocol.MaxForwarded]*lane // the peers to which the node passes the packet, then nils
}

// forwardCounts holds the numbers of messages that the machines wanted to have forwarded.
type forwardCounts struct{ forwarded, direct atomic.Uint64 }

// PeerBytes returns the number of bytes that each forwarded peer adds to a packet.
func (t *Transport) PeerBytes() int { return wire.PeerBytes(t.cfg.Credentials != nil) }

// ZoneBytes returns how many bytes of packets and HTTP messages the client has sent to the nodes of
// each zone. The result is empty if the client has no zone.
func (t *Transport) ZoneBytes() map[string]uint64 {
	bytes := map[string]uint64{}
	for _, n := range t.nodes.all() {
		if at := n.location.Load(); at != nil && t.cfg.Zone != "" {
			bytes[at.zone] += n.sentBytes.Load()
		}
	}
	return bytes
}

// target returns the target of a direct message.
func (p *Peer) target(at *location, keys *seal.Channels, again bool) target {
	return target{p.address(at), keys, p.Incarnation, again, p.endpoint.transport.hop(p.Node)}
}

func (t *Transport) hop(n *Node) hop {
	if t.cfg.Zone == "" {
		return hop{}
	}
	return hop{node: n}
}

func (h *hop) peers() int {
	if n := slices.Index(h.also[:], nil); n >= 0 {
		return n
	}
	return len(h.also)
}

// sent counts a send on the lanes of the peers.
func (h *hop) sent(log protocol.LogID) {
	for _, l := range h.also[:h.peers()] {
		l.sent(log)
	}
}

// Encode encodes a request for Peer.Forward.
func (t *Transport) Encode(out *Outbox, request protocol.Request) (*Message, error) {
	m := t.newMessage(out, wire.MaxFrameBytes)
	err := m.writer.Message(request)
	m.buf, m.run = m.writer.Buffer(), protocol.Send{}
	return m, err
}

// Forward queues m for p, which passes it on to the peers whose indices are in the set also. It
// returns the part of that set which the message will reach. If the result is empty, nothing was
// queued, not even for p. The caller sends the message directly to all nodes that are left.
func (p *Peer) Forward(
	now protocol.Time, out *Outbox, m *Message, peers []*Peer, also protocol.Members,
) (reached protocol.Members) {
	t := p.endpoint.transport
	if at, keys, l := p.forwarding(now); l != nil {
		to := p.target(at, keys, false)
		for i := range also.All() {
			if _, _, l := peers[i].forwarding(now); l != nil {
				to.also[reached.Len()] = l
				reached |= 1 << i
			}
		}
		if reached != 0 && !p.queueForwarded(now, out, at, to, m, peers, reached) {
			reached = 0
		}
	}
	t.forwards.forwarded.Add(uint64(reached.Len()))
	if reached != also {
		t.forwards.direct.Add(uint64((also &^ reached).Len()))
	}
	return reached
}

// forwarding returns the lane of a peer that can take part in forwarding, or nil. The peer's shard
// must be known, and its datagrams must arrive, because a forwarded message is answered by UDP.
func (p *Peer) forwarding(now protocol.Time) (*location, *seal.Channels, *lane) {
	at := p.locate(now)
	if at == nil || !at.crosses || at.incarnation != p.Incarnation || p.Node.path.blocksUDP() {
		return nil, nil, nil
	}
	keys, ok := p.keys(now, at)
	if !ok {
		return nil, nil, nil
	}
	return at, keys, p.lane.Load()
}

// queueForwarded returns false if m needs a stream and none is open.
func (p *Peer) queueForwarded(
	now protocol.Time, out *Outbox, at *location, to target, m *Message, peers []*Peer, reached protocol.Members,
) bool {
	t := p.endpoint.transport
	size := m.Len() + to.peers()*t.PeerBytes()
	if size > wire.SafeDatagramBytes && size <= at.limit {
		p.countLarge(now, false) // this also ends a period in which large datagrams were avoided
		for i := range reached.All() {
			peers[i].countLarge(now, false) // or a few retransmissions would look like total loss
		}
	}
	if size <= p.Node.path.limit(at) {
		out.add(p, at, to, m)
		return true
	}
	if m.run.From != 0 {
		if !p.stream(now, out, at, to, m) {
			return false
		}
		for i := range reached.All() {
			peers[i].noteRelayed(now, p, m)
		}
		return true
	}
	l, open := p.lane.Load(), false // an opener's messages have their own flow control
	if l != nil {
		to.to, open = t.openStream(l, &l.bulk)
	}
	if open {
		out.add(p, at, to, m)
	}
	return open
}

// cross counts a packet's bytes. If the packet leaves the client's zone, cross also puts a prefix
// before its head. The result is valid until the next call.
func (t *Transport) cross(b *buffers, to *target, head, body []byte) []byte {
	if to.node.location.Load().crosses {
		c := wire.Crossing{ReplyPort: t.port}
		var claim wire.Claim
		if to.keys != nil && to.also[0] != nil {
			claim = wire.ClaimOf(t.port, body)
		}
		for _, l := range to.also[:to.peers()] {
			peer := wire.Peer{Incarnation: l.incarnation, Port: l.port}
			if to.keys != nil {
				keys := l.node.session.current.Load().keys(l.incarnation, l.port)
				if keys == nil {
					continue // the session has just ended; the peer gets a retransmission
				}
				now := time.Duration(t.Now())
				peer.Voucher = keys.Seal(b.vouchers[c.Count][:0], nil, claim[:], to.to.IsStream(), now)
				b.vouchers[c.Count] = peer.Voucher
			}
			c.Peers[c.Count] = peer
			c.Count++
		}
		b.head = append(c.Append(b.head[:0]), head...)
		head = b.head
	}
	size := len(head) + len(body)
	if to.keys != nil {
		size += seal.Overhead
	}
	to.node.sentBytes.Add(uint64(size))
	return head
}

// keys returns the keys of a shard. It returns nil if s is nil or does not cover that shard.
func (s *session) keys(inc protocol.Incarnation, port uint16) *seal.Channels {
	if s != nil && s.Incarnation == inc {
		if shard := slices.Index(s.Ports, port); shard >= 0 {
			return &s.channels[shard]
		}
	}
	return nil
}
