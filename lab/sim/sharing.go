package sim

import (
	"cmp"
	"slices"

	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

// sharedEndpoint is the address of the sharedSocket. No node or client has it.
const sharedEndpoint endpoint = 1 << 30

// sharedSocket carries the messages of all writers, as if they were logs of one client. One packet
// then holds messages of several logs, and one fault of the network hits them all.
//
// A real client defers messages until its shards reply. That affects only timing, so simulated
// writers simply defer their messages until the next multiple of params.shareEvery. The packets are
// built by wire.Bundle, as in a real client.
type sharedSocket struct {
	world   *world
	owners  map[logEpoch]*client
	bundles []*sharedBundle
}

type logEpoch struct {
	log   protocol.LogID
	epoch protocol.Epoch
}

type sharedBundle struct {
	to          endpoint
	incarnation protocol.Incarnation
	messages    wire.Bundle
}

// mustDefer reports whether the writer keeps its messages back for now.
func (a *writerActor) mustDefer() bool {
	w := a.world
	every := w.params.shareEvery
	if every == 0 || !a.writer.HasSends() {
		return false
	}
	if a.flushAt == 0 {
		a.flushAt = (w.now/every + 1) * every
	}
	if w.now < a.flushAt {
		return true
	}
	a.flushAt = 0
	a.writer.Flush(w.now)
	return false
}

// share queues a packet's only message on the shared socket. It returns false if the client must
// send the packet itself.
func (c *client) share(to endpoint, packet []byte) bool {
	w := c.world
	var r wire.Reader
	if w.params.shareEvery == 0 || !w.net.connects(c.endpoint, to) || r.Reset(packet, cluster) != nil || !r.Next() ||
		r.Kind() != protocol.KindAppend && r.Kind() != protocol.KindWatermark {
		return false
	}
	if w.shared == nil {
		w.shared = &sharedSocket{world: w, owners: map[logEpoch]*client{}}
		w.net.hosts[sharedEndpoint] = w.shared.receive
	}
	s, key, incarnation := w.shared, logEpoch{r.Log(), r.Epoch()}, r.Header().Incarnation
	if owner := s.owners[key]; owner != nil && owner != c {
		return false // a copy of a writer runs on another machine
	}
	s.owners[key] = c
	if len(s.bundles) == 0 {
		w.after(1, s.send)
	}
	i := slices.IndexFunc(s.bundles, func(b *sharedBundle) bool { return b.to == to && b.incarnation == incarnation })
	if i < 0 {
		i, s.bundles = len(s.bundles), append(s.bundles, &sharedBundle{to: to, incarnation: incarnation})
	}
	s.bundles[i].messages.Add(packet[wire.HeaderBytes:])
	return true
}

func (s *sharedSocket) send() {
	for _, b := range s.bundles {
		for b.messages.Len() > 0 {
			h := wire.Header{Cluster: cluster, Incarnation: b.incarnation}
			packet := slices.Concat(b.messages.Next(h, wire.SafeDatagramBytes))
			if hasSeveralLogs(packet) {
				s.world.counters.add(&s.world.counters.SharedPackets)
			}
			s.world.net.send(sharedEndpoint, b.to, classAppend, packet)
		}
	}
	s.bundles = nil
}

func hasSeveralLogs(packet []byte) bool {
	var r wire.Reader
	if r.Reset(packet, cluster) != nil || !r.Next() {
		return false
	}
	for first := r.Log(); r.Next(); {
		if r.Log() != first {
			return true
		}
	}
	return false
}

// receive passes each reply to the client that sent the request.
func (s *sharedSocket) receive(from endpoint, packet []byte) {
	var r wire.Reader
	if r.Reset(packet, cluster) != nil {
		return
	}
	var replies wire.Bundle
	replies.Add(packet[wire.HeaderBytes:])
	var first logEpoch
	for net := s.world.net; r.Next(); {
		single := slices.Concat(replies.Next(r.Header(), 0))
		key := logEpoch{r.Log(), r.Epoch()}
		if s.world.mutant.AckNeighbour {
			first = cmp.Or(first, key)
			key, single = first, readdress(single, first)
		}
		c := s.owners[key]
		if c != nil && net.hosts[c.endpoint] != nil && net.connects(from, c.endpoint) {
			c.receive(from, single)
		}
	}
}

// readdress returns a packet's only message as if it were meant for another log. It serves the
// mutant AckNeighbour.
func readdress(packet []byte, to logEpoch) []byte {
	var r wire.Reader
	if r.Reset(packet, cluster) != nil || !r.Next() {
		return packet
	}
	m, _ := r.Message() // the client reports a message that cannot be decoded
	ack, ok := m.(*protocol.Ack)
	if !ok {
		return packet
	}
	ack.Log, ack.Epoch = to.log, to.epoch
	var w wire.Writer
	w.Reset(nil, wire.MaxFrameBytes, cluster, 0)
	if w.Ack(ack) != nil {
		return packet
	}
	return w.Finish()
}
