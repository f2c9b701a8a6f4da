package sim

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lab/sim/simkit"
)

// In some worlds, nodes and clients are in zones. The real state machines then choose forwarders,
// and the packets carry the real prefixes. A forwarded packet crosses the simulated network twice,
// so it can be lost, duplicated or delayed on either hop.

// drawZones gives zones to one seed in six. It spares the low seeds, on which tests and documents
// rely.
func (p *params) drawZones() {
	if p.seed%6 != 1 || p.seed < 60 || p.calm {
		return
	}
	r := derive(p.seed, "zones")
	p.zones = pick(r, 1, 2, 2, 3)
	p.faults = append(p.faults, weighted{"splitZone", 1 + r.IntN(4)})
}

func zoneName(i int) string { return fmt.Sprint("z", i) }

// zone returns the node's zone, or an empty string in a world without zones.
func (n *node) zone() string {
	if zones := n.world.params.zones; zones > 0 {
		return zoneName(int(n.endpoint) % zones)
	}
	return ""
}

// zone is like node.zone. Some clients are in a zone without nodes.
func (c *client) zone() string {
	if zones := c.world.params.zones; zones > 0 {
		return zoneName(int(c.endpoint) % (zones + 1))
	}
	return ""
}

// splitZone keeps a node from reaching its peers. Clients still reach all of them.
func (w *world) splitZone(n *node, until protocol.Time) {
	for _, peer := range w.nodes {
		if peer.zone() == n.zone() {
			w.net.block(n.endpoint, peer.endpoint, until)
		}
	}
}

// sendVia sends m to a node and asks it to pass m on to the given peers, if there are any.
func (c *client) sendVia(to protocol.NodeID, m protocol.Request, peers protocol.Ensemble) {
	if len(peers) == 0 {
		c.send(to, m)
		return
	}
	prefix := wire.Crossing{Count: len(peers)}
	for i, p := range peers {
		prefix.Peers[i].Incarnation = p.Incarnation
	}
	frame, err := wire.AppendFrame(nil, cluster, 0, m)
	if err != nil {
		c.world.fail("wire", "%s cannot encode %s: %v", c.name, simkit.Describe(m), err)
		return
	}
	inc, _ := m.Node()
	c.nodeOf[inc] = to
	if n := c.addressee(to); n != nil {
		c.world.net.send(c.endpoint, n.endpoint, classOf(m), append(prefix.Append(nil), frame[4:]...))
	}
}

// unwrap removes a packet's prefix, if it has one, and forwards the packet as the prefix asks. The
// result is the packet as the client sent it. Its bytes are nil if the node must drop it.
func (n *node) unwrap(p packet) packet {
	w := n.world
	var r wire.Reader
	switch {
	case wire.IsForwarded(p.bytes):
		var prefix wire.Forwarded
		p.bytes = prefix.Cut(p.bytes)
		if r.Reset(p.bytes, cluster) != nil || !r.Forwardable(n.inc) {
			return packet{}
		}
		w.counters.add(&w.counters.Forwarded)
		p.from = endpoint(binary.LittleEndian.Uint64(prefix.Host[:]))
	case wire.IsCrossing(p.bytes):
		var crossing wire.Crossing
		p.bytes = crossing.Cut(p.bytes)
		if r.Reset(p.bytes, cluster) != nil || !r.Forwardable(n.inc) || !r.Next() {
			break
		}
		var prefix wire.Forwarded
		binary.LittleEndian.PutUint64(prefix.Host[:], uint64(p.from))
		body := p.bytes[wire.HeaderBytes:]
		for _, to := range crossing.Peers[:crossing.Count] {
			i := slices.IndexFunc(w.nodes, func(o *node) bool { return o.inc == to.Incarnation })
			if i < 0 {
				continue
			}
			var head [wire.HeaderBytes]byte
			wire.PutHeader(&head, wire.Header{Cluster: cluster, Incarnation: to.Incarnation}, wire.BodyCRC(body))
			w.net.send(n.endpoint, w.nodes[i].endpoint, classOfKind[r.Kind()],
				slices.Concat(prefix.Append(nil), head[:], body))
		}
	}
	return p
}
