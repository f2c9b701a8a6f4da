package node

import (
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/seal"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A node plays two parts in hierarchical replication (docs/OPERATIONS.md). As a forwarder, it
// passes a client's packet to peers in its zone, and never replies for them. As a peer, it handles
// the packet as if the client had sent it, and replies to the client.
//
// A peer does not trust the forwarder. An authenticated client adds a voucher, which it seals in
// its own session with the peer. The voucher fixes the messages and the reply's port, and the
// session fixes the rights, the quota and the reply's host.

// zoneCounters holds a node's counts of traffic between and within zones.
type zoneCounters struct {
	crossedBytes, accepted, refused atomic.Uint64
}

func (n *Node) startRelay() {
	cfg := transport.Config{Log: n.log, Timeout: n.cfg.PeerTimeout, Credentials: n.security.files, Network: n.network,
		Shortcuts: n.cfg.Shortcuts}
	n.relay = transport.NewRelay(cfg, n.cluster, n.catalog)
}

// setZonePeers tells the relay which of the other nodes are in this node's zone.
func (n *Node) setZonePeers(others []meta.NodeRecord) {
	if n.cfg.Zone != "" {
		n.relay.SetPeers(slices.DeleteFunc(slices.Clone(others),
			func(r meta.NodeRecord) bool { return r.Zone != n.cfg.Zone }))
	}
}

// crossed handles a packet from another zone. It returns the packet without its prefix, or nil.
//
// The peers' copies are queued before this shard looks at the messages. They therefore do not
// depend on this node's disk, quota or state.
func (t *thread) crossed(now protocol.Time, p *ring.Packet, data []byte, by *caller) []byte {
	t.zones.crossedBytes.Add(uint64(len(p.Data)))
	c := &t.crossing
	defer func() { *c = wire.Crossing{} }() // it refers to the packet
	packet := c.Cut(data)
	if packet == nil || c.Count == 0 {
		return packet
	}
	prefix, known := wire.Forwarded{ReplyPort: c.ReplyPort}, true
	if by == nil {
		prefix.Host, known = t.hostOf(p.From)
	}
	// The relay computes a new checksum, so the old one must be verified first. Otherwise damage in
	// transit would reach the peers as valid records.
	if !known || by != nil && !by.identity.Has(auth.Append) || (by != nil) != (len(c.Peers[0].Voucher) > 0) ||
		repeats(c.Peers[:c.Count]) ||
		t.reader.Reset(packet, t.node.cluster) != nil || !t.reader.Forwardable(t.core.Incarnation()) {
		t.zones.refused.Add(1)
		return packet
	}
	for i := range c.Peers[:c.Count] {
		prefix.Voucher = c.Peers[i].Voucher
		if !t.node.relay.Pass(&c.Peers[i], &prefix, packet[wire.HeaderBytes:]) {
			t.node.watcher.missed(now)
		}
	}
	return packet
}

// repeats reports whether a node is named twice. A client could otherwise fill a peer's queue with
// several copies of each packet.
func repeats(peers []wire.Peer) bool {
	for i := range peers {
		for k := range i {
			if peers[k].Incarnation == peers[i].Incarnation {
				return true
			}
		}
	}
	return false
}

// hostOf returns the IP address behind a datagram or a stream.
func (t *thread) hostOf(from ring.Addr) (host [16]byte, known bool) {
	if !from.IsStream() {
		return from.Host().AddrPort().Addr().As16(), true
	}
	t.attached.mu.Lock()
	defer t.attached.mu.Unlock()
	client, known := t.attached.from[from]
	return client.host, known
}

// missed is called when a client names a peer that the list of nodes lacks. The peer may have
// joined since the list was read. The finder limits how often clients can cause a new read.
func (w *watcher) missed(now protocol.Time) {
	if w.mu.TryLock() { // a shard must not wait; the next packet tries again
		w.stale = w.finder.Unexpected(now) || w.stale
		w.mu.Unlock()
	}
}

// forwarded checks a packet from a forwarder. If the packet is valid, forwarded leaves it in the
// thread's reader and returns the client that sent it.
func (t *thread) forwarded(now protocol.Time, from remote, data []byte) (remote, bool) {
	var prefix wire.Forwarded
	packet := prefix.Cut(data)
	if packet != nil && from.to.IsStream() && (from.by == nil || from.by.identity.Node) &&
		t.reader.Reset(packet, t.node.cluster) == nil && t.reader.Forwardable(t.core.Incarnation()) {
		if client, ok := t.clientOf(now, from.to, &prefix, packet[wire.HeaderBytes:]); ok {
			t.zones.accepted.Add(1)
			return client, true
		}
	}
	t.zones.refused.Add(1)
	return remote{}, false
}

// clientOf returns the sender of forwarded messages, if the prefix proves who that is or if the
// node accepts anonymous senders.
func (t *thread) clientOf(now protocol.Time, stream ring.Addr, prefix *wire.Forwarded, body []byte) (remote, bool) {
	s := t.node.security
	if len(prefix.Voucher) == 0 {
		if s.files != nil && s.mode != AuthTransitional {
			return remote{}, false
		}
		if s.files != nil {
			t.counters.anonymous.Add(1)
		}
		to := ring.AddrFrom(netip.AddrPortFrom(netip.AddrFrom16(prefix.Host), prefix.ReplyPort))
		t.attached.mu.Lock()
		defer t.attached.mu.Unlock()
		// The forwarder and the client have this node's address from the same record.
		return remote{to: to, asked: t.attached.from[stream].asked}, true
	}
	id, _, sealed := seal.Peek(prefix.Voucher)
	if !sealed || s.files == nil {
		return remote{}, false
	}
	session := s.sessions.get(id)
	if session == nil {
		return remote{}, false
	}
	claim, drop := session.channels[t.index].Open(prefix.Voucher, seal.OnStream(prefix.Voucher), time.Duration(now))
	if drop != seal.OK || wire.Claim(claim) != wire.ClaimOf(prefix.ReplyPort, body) {
		return remote{}, false
	}
	return remote{session.host.WithPort(prefix.ReplyPort), &session.caller, session.asked}, true
}
