package protocol

import (
	"iter"
	"math/bits"
)

// This file decides which messages cross into another zone only once (paper 3.3). The client sends
// such a message to one member there, the forwarder, which passes it on to its peers in that zone.
//
//   - Every node acknowledges only its own copy, directly to the client (FW1, P9). To the state
//     machines, a forwarder is therefore part of the network, and no safety rule depends on it.
//   - A message is forwarded only within a zone that is not the client's, and only to members that
//     need the same message at the same time (FW2).
//   - A retransmitted append is never forwarded (FW3).
//   - A member that does not reply to forwarded messages gets direct messages for a while. The
//     pause doubles if it happens again soon, and ends if a forwarded append turns out to be merely
//     late (FW4).
//   - The forwarder is a member that replies. A member that gets direct messages anyway is
//     preferred, so a faulty forwarder swaps roles with its peer (FW5).

const (
	// MaxForwarded is the largest number of peers to which a forwarder passes one message. A zone
	// with more members has several forwarders.
	MaxForwarded = 3

	// The first pause is short, because one late ack must not double the traffic for long.
	minDirectPause = 100 * Millisecond
	maxDirectPause = 10_000 * Millisecond
)

// Members is a set of indices into a list of members.
type Members uint32

// Has reports whether i is in the set.
func (m Members) Has(i int) bool { return m>>i&1 != 0 }

// Len returns the number of indices in the set.
func (m Members) Len() int { return bits.OnesCount32(uint32(m)) }

// All yields the indices in ascending order.
func (m Members) All() iter.Seq[int] {
	return func(yield func(int) bool) {
		for rest := uint32(m); rest != 0 && yield(bits.TrailingZeros32(rest)); rest &= rest - 1 {
		}
	}
}

// Subset returns the members whose indices are in the set, or nil if the set is empty.
func (e Ensemble) Subset(set Members) (members Ensemble) {
	for i := range set.All() {
		members = append(members, e[i])
	}
	return members
}

// Forwardable reports whether a node may pass messages of this kind to a peer. The reply to each of
// them is a single Ack.
func (k Kind) Forwardable() bool {
	const _ = KindDrop + 1 - KindEnd // a new Kind fails to compile here, so that this list is reviewed
	return k == KindAppend || k == KindActivate || k == KindWatermark
}

// Readdressed returns a copy of m for the node with incarnation inc, or nil if m is not
// forwardable. The copy shares the slices of m.
func Readdressed(m Request, inc Incarnation) Request {
	switch m := m.(type) {
	case *Append:
		c := *m
		c.Incarnation = inc
		return &c
	case *Activate:
		c := *m
		c.Incarnation = inc
		return &c
	case *Watermark:
		c := *m
		c.Incarnation = inc
		return &c
	}
	return nil
}

// ForwardedPeers returns the largest number of peers that a client in the given zone names in one
// message to this ensemble. It is zero if the client sends every message directly.
func (e Ensemble) ForwardedPeers(zone string) (most int) {
	for i := 0; i < len(e) && zone != ""; i++ {
		most = max(most, e.peersOf(i, zone).Len())
	}
	return min(most, MaxForwarded)
}

// peersOf returns the other members in the zone of member i, unless that is the client's zone.
func (e Ensemble) peersOf(i int, clientZone string) (peers Members) {
	if clientZone == "" || e[i].Zone == "" || e[i].Zone == clientZone {
		return 0
	}
	for k := range e {
		if k != i && e[k].Zone == e[i].Zone {
			peers |= 1 << k
		}
	}
	return peers
}

// router chooses the forwarders of one writer or opener.
type router struct {
	routes    []route
	fallbacks int // since the last call of takeFallbacks
}

// route is the router's view of one member.
type route struct {
	peers       Members
	rank        uint64 // among equals, the highest rank forwards; it spreads logs over the members
	waiting     bool   // the member has not replied since a message was forwarded to it
	since       Time   // when that message was sent
	suspect     bool   // the member has not replied since a retransmission
	directUntil Time
	pause       Time  // length of the last period of direct messages
	forwarded   Range // the latest run of consecutive LSNs that the writer has forwarded to the member
}

// newRouter returns nil if no message can be forwarded, so such logs pay nothing for routing.
func newRouter(log LogID, clientZone string, members Ensemble) *router {
	if members.ForwardedPeers(clientZone) == 0 {
		return nil
	}
	r := &router{routes: make([]route, len(members))}
	for i, m := range members {
		r.routes[i] = route{
			peers: members.peersOf(i, clientZone),
			rank:  (uint64(log) ^ uint64(m.Incarnation)) * 0x9e3779b97f4a7c15 >> 2,
		}
	}
	return r
}

// heard notes a reply from member i.
func (r *router) heard(i int) { r.routes[i].waiting, r.routes[i].suspect = false, false }

// arrived notes that member i has received the first transmission of LSN x. If that copy was
// forwarded, the forwarder works. Without this proof, ordinary jitter would lengthen the pauses
// until a busy log hardly forwarded at all.
func (r *router) arrived(i int, x LSN) {
	if m := &r.routes[i]; m.forwarded.From <= x && x <= m.forwarded.To {
		m.directUntil, m.pause = 0, 0
	}
}

// noteForwarded records which records a send forwards.
func (r *router) noteForwarded(s Send) {
	for i := range s.Also.All() {
		if run := &r.routes[i].forwarded; run.From != 0 && run.To+1 == s.From {
			run.To = s.To
		} else {
			*run = Range{s.From, s.To}
		}
	}
}

// silenceBound returns how long a member may take to reply, given the smoothed round trip.
func silenceBound(rtt Time) Time {
	if rtt == 0 {
		return initialRTO
	}
	return max(minRTO, min(maxRTO, 4*rtt))
}

// sending is called for each message to member i, before the message is routed. It applies FW4.
//
// A retransmission shows that the machine's own timer has expired, so one silent round trip is then
// enough. A member whose other acks keep arriving has merely lost a packet.
func (r *router) sending(now Time, i int, again bool, rtt Time) {
	m, bound := &r.routes[i], silenceBound(rtt)
	if again {
		m.suspect, bound = true, min(bound, rtt)
	}
	if !m.waiting || now-m.since < bound {
		return
	}
	if now-m.directUntil > maxDirectPause {
		m.pause = 0 // forwarding has worked for a long time
	}
	m.pause = max(minDirectPause, min(maxDirectPause, 2*m.pause))
	m.waiting, m.suspect, m.directUntil = false, true, now+m.pause
	r.fallbacks++
}

// choose picks a forwarder from members of one zone that all need the same message. It also returns
// the members that get the message from that forwarder. The set must not be empty.
func (r *router) choose(now Time, group Members) (forwarder int, also Members) {
	const replies, direct = 1 << 63, 1 << 62
	forwarder, best := -1, uint64(0)
	for i := range group.All() {
		m := &r.routes[i]
		score := m.rank
		if !m.suspect {
			score |= replies
		}
		if now < m.directUntil {
			score |= direct
		}
		if forwarder < 0 || score > best {
			forwarder, best = i, score
		}
	}
	if best&replies == 0 {
		return forwarder, 0
	}
	for i := range group.All() {
		if m := &r.routes[i]; i != forwarder && now >= m.directUntil && also.Len() < MaxForwarded {
			also |= 1 << i
			if !m.waiting {
				m.waiting, m.since = true, now
			}
		}
	}
	return forwarder, also
}

func (r *router) takeFallbacks() (n int) {
	if r != nil {
		n, r.fallbacks = r.fallbacks, 0
	}
	return n
}

// routeWithin is how far apart two sends may be in a list and still be merged. The machines queue
// the copies of a message next to each other, and the limit keeps the search linear.
const routeWithin = 4 * MaxEnsemble

// Route merges the sends that can share one crossing into another zone. It takes the result of
// TakeSends, changes it in place, and returns the shortened slice. The driver must deliver each
// send to Send.Node and Send.Also. It may still send to any of those members directly.
func (w *Writer) Route(now Time, sends []Send) []Send {
	r := w.router
	if r == nil {
		return sends
	}
	for _, s := range sends {
		r.sending(now, s.Node, s.Again, w.smoothedRTT)
	}
	out := sends[:0]
	for k, s := range sends {
		if s.Node < 0 {
			continue
		}
		var at [MaxEnsemble]int
		group, peers := Members(1)<<s.Node, r.routes[s.Node].peers
		for j := k + 1; j < min(len(sends), k+routeWithin) && !s.Again && peers&^group != 0; j++ {
			if o := sends[j]; o.Node >= 0 && (peers &^ group).Has(o.Node) && !o.Again &&
				o.Kind == s.Kind && o.From == s.From && o.To == s.To {
				group, at[o.Node] = group|1<<o.Node, j
			}
		}
		if group.Len() > 1 {
			first := s.Node
			s.Node, s.Also = r.choose(now, group)
			if s.Kind == SendAppend {
				r.noteForwarded(s)
			}
			served := s.Also | 1<<s.Node
			if !served.Has(first) { // it takes over the forwarder's place in the list
				sends[at[s.Node]].Node = first
				served &^= 1 << s.Node
			}
			for i := range (served &^ (1 << first)).All() {
				sends[at[i]].Node = -1
			}
		}
		out = append(out, s)
	}
	return out
}

// TakeFallbacks returns how often, since the last call, the writer began to send directly to a
// member that did not reply to forwarded messages.
func (w *Writer) TakeFallbacks() int { return w.router.takeFallbacks() }

// TakeFallbacks is like Writer.TakeFallbacks.
func (o *Opener) TakeFallbacks() int { return o.router.takeFallbacks() }

// roundTrip returns the longest smoothed round trip to any node, or 0 before the first sample.
func (o *Opener) roundTrip() (rtt Time) {
	for i := range o.contacts {
		rtt = max(rtt, o.contacts[i].pace.smoothedRTT)
	}
	return rtt
}

// targetOf returns the index of a send's recipient in the target ensemble. It returns -1 if the
// message cannot be forwarded.
func (o *Opener) targetOf(s OpenSend) int {
	if s.Msg == nil || !s.Msg.MessageKind().Forwardable() {
		return -1
	}
	inc, _ := s.Msg.Node()
	return o.cfg.Target.Index(inc)
}

// route does for the opener what Writer.Route does for the writer.
func (o *Opener) route(sends []OpenSend) []OpenSend {
	r, rtt := o.router, o.roundTrip()
	for _, s := range sends {
		if i := o.targetOf(s); i >= 0 {
			r.sending(o.now, i, s.Again, rtt)
		}
	}
	out := sends[:0]
	for k, s := range sends {
		if first := o.targetOf(s); first >= 0 && !s.Again {
			s = o.merge(sends[k:min(len(sends), k+routeWithin)], first)
		}
		if s.Msg != nil {
			out = append(out, s)
		}
	}
	return out
}

// merge returns the send that replaces sends[0], and clears the later sends that the result covers.
func (o *Opener) merge(sends []OpenSend, first int) OpenSend {
	var at [MaxEnsemble]int
	group, peers := Members(1)<<first, o.router.routes[first].peers
	a, b := sends[0].Msg.Key()
	for j, s := range sends {
		if i := o.targetOf(s); i >= 0 && (peers &^ group).Has(i) && !s.Again &&
			s.Msg.MessageKind() == sends[0].Msg.MessageKind() {
			if sa, sb := s.Msg.Key(); sa == a && sb == b {
				group, at[i] = group|1<<i, j
			}
		}
	}
	forwarder, also := o.router.choose(o.now, group)
	s := sends[at[forwarder]]
	sends[at[forwarder]] = sends[0]
	if also.Has(first) {
		at[first] = at[forwarder]
	}
	s.Also = o.cfg.Target.Subset(also)
	for i := range also.All() {
		sends[at[i]].Msg = nil
	}
	return s
}

// hold is the time for which a node's next unit waits for a peer in the node's zone.
type hold struct {
	until    Time // 0 if the node is not ahead of a peer
	promised bool // whether that peer had promised when the wait began
}

// waitsForPeer reports whether the next unit for c should wait until it can also go to the peers of
// c. Each node has its own limit on units in flight, so the nodes of a zone would otherwise get the
// same unit at different times, and it would cross twice. If the wait expires, c goes ahead alone
// until the peer has caught up. An open without Patience never waits.
func (o *Opener) waitsForPeer(c *contact) bool {
	p := &c.pace
	if o.cfg.Patience == 0 || len(p.lost) > 0 || !o.unsent(c) {
		return false
	}
	for i := range o.router.routes[o.cfg.Target.Index(c.member.Incarnation)].peers.All() {
		peer := o.contact(o.cfg.Target[i].Incarnation)
		promised := peer.reply != nil
		o.unsent(peer) // skips the units that were freed
		if peer.refused != StatusOK || peer.pace.next > p.next ||
			peer.pace.next == p.next && promised && !peer.pace.full() {
			continue
		}
		if p.hold.until == 0 || p.hold.promised != promised {
			p.hold = hold{o.now + minProbe, promised} // a dead peer must hardly delay a takeover
			if promised {
				p.hold.until = o.now + silenceBound(o.roundTrip())
			}
		}
		return o.now < p.hold.until
	}
	p.hold = hold{}
	return false
}
