package transport

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"

	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Source is a reader's view of one node. It offers what is quicker than a request by HTTP: small
// reads and subscriptions. Either may be unavailable, and the reader then uses Transport.Call,
// which also finds the node's address and explains refusals. All methods may be called
// concurrently.
type Source struct {
	transport   *Transport
	node        *Node
	incarnation protocol.Incarnation
	log         protocol.LogID

	port      atomic.Uint32 // of the log's shard; zero until a reply names it
	large     atomic.Bool   // the last small read did not fit a datagram
	pollUntil atomic.Int64  // the node has declined a subscription, or has not answered one
}

// NewSource returns the source for a member of a log's ensemble.
func (t *Transport) NewSource(log protocol.LogID, m protocol.Member) *Source {
	return &Source{transport: t, node: t.nodes.get(m.Node), incarnation: m.Incarnation, log: log}
}

// Spread returns a random number that is the same for all readers of this client. Readers choose
// their node by it, so that clients spread over the nodes and one client's followers meet.
func (t *Transport) Spread() uint32 { return t.readers.spread }

// readerTable finds the receivers of the replies to reads.
type readerTable struct {
	spread uint32
	// sending orders the requests that begin and end subscriptions, which all followers of a log
	// share at a node. It is taken before mu.
	sending sync.Mutex

	mu            sync.Mutex
	subscriptions map[protocol.LogID][]*Subscription // slices are replaced, never changed
	reads         map[uint64]*smallRead              // by Req
	lastReq       uint64
}

func (t *readerTable) init() {
	t.spread = rand.Uint32()
	t.lastReq = uint64(rand.Uint32()) // an earlier client may have had the same port
	t.subscriptions = make(map[protocol.LogID][]*Subscription)
	t.reads = make(map[uint64]*smallRead)
}

func (t *readerTable) subscriptionsOf(log protocol.LogID) []*Subscription {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.subscriptions[log]
}

func (t *readerTable) subscribed() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.subscriptions) > 0
}

// deliver passes on the current message of r, which is a ReadReply. It reports whether that is
// valid.
func (t *readerTable) deliver(now protocol.Time, from ring.Addr, r *wire.Reader) bool {
	m, err := r.Message()
	if err != nil {
		return false
	}
	reply := m.(*protocol.ReadReply)
	if reply.Req != protocol.PushReq && reply.Req != protocol.SubscribeReq {
		t.answer(reply, r.Header().ReplyTo)
		return true
	}
	for _, s := range t.subscriptionsOf(reply.Log) {
		if s.on != from {
			continue
		}
		if m == nil {
			m, _ = r.Message() // each follower owns its records; it was valid before
		}
		s.add(now, m.(*protocol.ReadReply))
		m = nil
	}
	return true
}

// locate returns the node's location, or nil if that is unknown or belongs to another incarnation.
func (s *Source) locate() *location {
	if at := s.node.location.Load(); at != nil && at.incarnation == s.incarnation {
		return at
	}
	return nil
}

// stream returns the stream for reads to the shard at a port. If it is not open, it dials in the
// background and returns false.
func (s *Source) stream(port uint16) (*stream, ring.Addr, bool) {
	t := s.transport
	key := laneKey{s.incarnation, port}
	l := t.lanes.find(key)
	if l == nil {
		l = t.lanes.findOrAdd(key, s.node)
	}
	_, hasSession := t.keys(t.Now(), s.node, s.node.location.Load(), port) // both are made at once
	to, open := t.openStream(l, &l.reads)
	return &l.reads, to, open && hasSession
}

// send sends a read to the shard at a port, by its stream or its UDP address. It returns false if
// the session is missing.
func (s *Source) send(at *location, port uint16, to ring.Addr, read *protocol.Read) bool {
	t := s.transport
	keys, ok := t.keys(t.Now(), s.node, at, port)
	if !ok {
		return false
	}
	var out Outbox
	m := t.newMessage(&out, wire.SafeDatagramBytes)
	if ok = m.writer.Message(read) == nil; ok {
		m.buf = m.writer.Finish()
		out.buffers.addPacket(&target{to: to, keys: keys, hop: t.hop(s.node)}, [wire.HeaderBytes]byte(m.buf), m)
	}
	t.Send(&out)
	return ok
}
