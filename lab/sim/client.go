package sim

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
	"github.com/btrlog/btrlog/lab/sim/simkit"
)

// client is one simulated process that uses logs.
type client struct {
	world      *world
	name       string
	endpoint   endpoint
	proc       *proc
	rng        *rand.Rand
	catalog    *meta.Catalog
	inbox      []protocol.Reply
	paused     protocol.Time          // stopped until this time, as by SIGSTOP; replies queue up
	duringOpen func(m protocol.Reply) // also receives the replies that arrive during an open
	targetQw   int                    // the write quorum that this client's latest open installs
	respawn    func()                 // starts a replacement after this process is killed

	takeovers *takeover.Client                     // nil until the first one
	intent    *intent                              // nil unless the client is taking a log over
	rollCalls map[uint64]func(*protocol.ReadReply) // by the number of the request
	lastCall  uint64
	vanished  protocol.LostRanges // see host.Vanished

	addresses map[protocol.NodeID]*whereabouts         // see address.go
	nodeOf    map[protocol.Incarnation]protocol.NodeID // the node that each addressed incarnation belongs to
	writing   *protocol.Writer                         // notified when a member's disk is gone; may be nil
}

// newClient starts a process that runs fn.
func (w *world) newClient(kind string, fn func(c *client)) *client {
	w.clients++
	c := &client{world: w, name: fmt.Sprintf("%s%d", kind, w.clients), endpoint: w.clients,
		rng: derive(w.params.seed, fmt.Sprintf("client%d", w.clients)), catalog: w.newCatalog(),
		addresses: map[protocol.NodeID]*whereabouts{}, nodeOf: map[protocol.Incarnation]protocol.NodeID{}}
	c.rollCalls, c.lastCall = map[uint64]func(*protocol.ReadReply){}, 1<<40 // above the requests of readers
	w.net.hosts[c.endpoint] = c.receive
	w.actors = append(w.actors, c)
	c.proc = w.spawn(c.name, func(p *proc) {
		c.proc = p
		fn(c)
	})
	c.proc.atEnd = func() {
		delete(w.net.hosts, c.endpoint)
		delete(w.targets, c)
		w.actors = slices.DeleteFunc(w.actors, func(o *client) bool { return o == c })
	}
	return c
}

func (c *client) receive(from endpoint, b []byte) {
	const limit = 4096 // further packets are dropped, as in a full socket buffer
	var r wire.Reader
	if err := r.Reset(b, cluster); err != nil || len(c.inbox) >= limit {
		return
	}
	for r.Next() {
		m, err := r.Message()
		reply, ok := m.(protocol.Reply)
		if err != nil || !ok {
			c.world.fail("wire", "%s cannot decode a node's message: %T, %v", c.name, m, err)
			return
		}
		c.heard(from, r.Header(), m)
		if read, ok := m.(*protocol.ReadReply); ok && c.rollCalls[read.Req] != nil {
			c.rollCalls[read.Req](read)
			continue
		}
		c.inbox = append(c.inbox, reply)
	}
	if c.world.now >= c.paused {
		c.proc.wake()
	}
}

// idle waits for a message or the deadline. A paused process also waits for its pause to end.
func (c *client) idle(deadline protocol.Time) {
	if len(c.inbox) == 0 && c.world.now < deadline {
		c.proc.wait(deadline)
	}
	for c.world.now < c.paused {
		c.proc.wait(c.paused)
	}
}

// nextReply removes and returns the oldest reply in the inbox, or nil if the inbox is empty.
func (c *client) nextReply() protocol.Reply {
	if len(c.inbox) == 0 {
		return nil
	}
	m := c.inbox[0]
	c.inbox = c.inbox[1:]
	return m
}

func (c *client) send(to protocol.NodeID, m protocol.Request) {
	n := c.addressee(to)
	if n == nil {
		return
	}
	var w wire.Writer
	w.Reset(nil, wire.MaxFrameBytes, cluster, 0)
	if err := w.Message(m); err != nil {
		c.world.fail("wire", "%s cannot encode %s: %v", c.name, simkit.Describe(m), err)
		return
	}
	packet := w.Finish()
	if c.world.params.addresses {
		c.nodeOf[protocol.Incarnation(binary.LittleEndian.Uint64(packet[16:]))] = to
	}
	if !c.share(n.endpoint, packet) {
		c.world.net.send(c.endpoint, n.endpoint, classOf(m), packet)
	}
}

func (c *client) context(d protocol.Time) context.Context { return c.proc.context(c.world.now + d) }

// load reads a log's metadata record and its ensemble.
func (c *client) load(l *simLog) (meta.LogRecord, protocol.Ensemble, error) {
	rec, err := c.catalog.Load(c.context(3*second), l.name)
	if err != nil {
		return meta.LogRecord{}, nil, err
	}
	if rec.Record.ID != l.id {
		return meta.LogRecord{}, nil, errNameTaken
	}
	if rec.Record.Ensemble == "" {
		return rec.Record, nil, nil
	}
	e, err := c.catalog.LoadEnsemble(c.context(3*second), rec.Record.Ensemble)
	return rec.Record, e, err
}
