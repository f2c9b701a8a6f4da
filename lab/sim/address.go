package sim

import (
	"errors"
	"strconv"
	"strings"

	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

// In some worlds, a node restarts at another node's address or at a new one. A client knows only
// the addresses that it last read from the nodes' metadata records. As in the client library,
// protocol.Finder decides when to read them again.

// whereabouts is what a client knows about a node's location.
type whereabouts struct {
	address int                  // address
	inc     protocol.Incarnation // the incarnation in the node's metadata record
	finder  protocol.Finder
	asked   protocol.Time // time of the first request since the last reply; 0: none
	refused protocol.Time // time of the first wrong-incarnation refusal since the last lookup; 0: none
}

// silentFor is how long a node may be silent before a client looks up its address again.
const silentFor = second

// addressee returns the node that is now at the address that the client has for the given ID. It
// returns nil if that address is vacant.
func (c *client) addressee(to protocol.NodeID) *node {
	w := c.world
	if !w.params.addresses {
		return w.byID[to]
	}
	b := c.addresses[to]
	if b == nil {
		b = &whereabouts{address: w.byID[to].address, inc: w.byID[to].inc} // as if looked up when the client started
		c.addresses[to] = b
	}
	if b.asked == 0 {
		b.asked = w.now
	} else if w.now-b.asked > silentFor {
		c.unexpected(to)
	}
	return w.byAddress[b.address]
}

// heard notes which node replied from an address. If the client expected another node there, it
// looks that node up again.
func (c *client) heard(from endpoint, h wire.Header, m protocol.Message) {
	w := c.world
	if !w.params.addresses || int(from) >= len(w.nodes) {
		return
	}
	a, _ := m.(*protocol.Ack)
	if a != nil && a.Status == protocol.StatusWrongIncarnation {
		if b := c.addresses[c.nodeOf[a.Incarnation]]; b != nil {
			if b.refused == 0 {
				b.refused = w.now
			}
			c.unexpected(c.nodeOf[a.Incarnation])
		}
		return
	}
	for _, n := range w.nodes {
		switch b := c.addresses[n.id]; {
		case b == nil:
		case b.inc == h.Incarnation:
			b.asked = 0
		case b.address == w.nodes[from].address:
			c.unexpected(n.id)
		}
	}
}

// unexpected reads a node's metadata record again, unless the last read was too recent.
func (c *client) unexpected(id protocol.NodeID) {
	w, b := c.world, c.addresses[id]
	if w.mutant.KeepAddress || !b.finder.Unexpected(w.now) {
		return
	}
	w.spawn(c.name+" looks for "+string(id), func(p *proc) {
		began := w.now
		rec, err := c.catalog.LoadNode(p.context(w.now+3*second), id)
		if err != nil {
			b.finder.LookupDone(w.now, false)
			return
		}
		at := addressOf(rec.Record.UDP)
		news := at != b.address || rec.Record.Incarnation != b.inc
		if at != b.address {
			w.counters.add(&w.counters.NodesFoundAgain)
		}
		b.address, b.inc = at, rec.Record.Incarnation
		b.finder.LookupDone(w.now, news)
		if b.refused == 0 || b.refused > began {
			return
		}
		b.refused = 0
		if c.writing != nil {
			for _, m := range c.writing.Ensemble() {
				if m.Node == id {
					c.writing.NodeSeen(m.Incarnation, b.inc)
				}
			}
		}
	})
}

// noteRefusal reports a node's new incarnation to the writer as soon as the node refuses the old
// one. It applies only to worlds in which nodes keep their addresses.
func (a *writerActor) noteRefusal(ack *protocol.Ack) {
	if i := a.writer.Ensemble().Index(ack.Incarnation); i >= 0 && ack.Status == protocol.StatusWrongIncarnation &&
		!a.world.params.addresses {
		a.writer.NodeSeen(ack.Incarnation, a.world.byID[a.writer.Ensemble()[i].Node].inc)
	}
}

// checkQuorumLost verifies a writer's claim that it has lost its quorum. The claim is true only if
// fewer than Qw of the writer's nodes still have their disks (P4).
func (a *writerActor) checkQuorumLost() {
	if !errors.Is(a.writer.Err(), protocol.ErrQuorumLost) {
		return
	}
	w, there := a.world, 0
	for _, m := range a.writer.Ensemble() {
		if w.byID[m.Node].inc == m.Incarnation {
			there++
		}
	}
	if there >= a.cfg.Qw {
		w.fail("P4", "log %s: %s reports a lost quorum, but %d of its nodes still have their disks: %v",
			a.log.name, a.name,
			there, a.writer.Err())
	}
}

// trade restarts two nodes at each other's address. If n and o are the same node, that node
// restarts at a new address.
func (w *world) trade(n, o *node) {
	if !w.params.addresses || n.state != nodeUp || o.state != nodeUp {
		return
	}
	w.counters.add(&w.counters.Moves)
	n.kill()
	if o == n {
		w.byAddress[n.address], n.address = nil, len(w.byAddress)
		w.byAddress = append(w.byAddress, n)
	} else {
		o.kill()
		n.address, o.address = o.address, n.address
		w.byAddress[n.address], w.byAddress[o.address] = n, o
	}
	w.tracef("%s moves to address %d, %s to %d", n.id, n.address, o.id, o.address)
	for _, m := range []*node{n, o} {
		m.register()
		m.restartIn(between(w.faultRand, millisecond, second))
	}
}

// addressOf converts the UDP address in a node's metadata record to a simulated address.
func addressOf(udp string) int {
	_, port, _ := strings.Cut(udp, ":")
	n, err := strconv.Atoi(port)
	if err != nil {
		panic("a node's record names " + udp)
	}
	return n - 1
}
