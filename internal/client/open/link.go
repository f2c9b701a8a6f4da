package open

import (
	"context"
	"sync"

	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
)

// joinedRepairBytes limits a repair message that goes over HTTP. A larger one would save little,
// and on a slow link, an open would see no progress for too long.
const joinedRepairBytes = 256 << 10

// link carries the messages of an open over UDP and HTTP. It is a takeover.Link and a
// transport.Handler.
type link struct {
	conn     *conn.Conn
	call     *takeover.Call
	log      string
	id       protocol.LogID
	epoch    protocol.Epoch
	members  protocol.Ensemble
	endpoint *transport.Endpoint
	cancel   context.CancelFunc
	limit    int           // the smallest datagram limit of the nodes
	notify   chan struct{} // wakes Wait

	// mu also guards the peers. The call's lock may be held first, so never use the call under mu.
	mu      sync.Mutex
	nodes   map[protocol.NodeID]*transport.Peer
	replied map[protocol.Incarnation]bool
	tries   map[openKey]int
}

type openKey struct {
	node    protocol.NodeID
	request transport.RequestKey
}

// Dial implements takeover.Network.
func (h host) Dial(ctx context.Context, members protocol.Ensemble, cfg *protocol.OpenerConfig) takeover.Link {
	lifetime, cancel := context.WithCancel(ctx)
	l := &link{
		conn:    h.Conn,
		log:     cfg.Settings.Name,
		id:      cfg.Log,
		epoch:   cfg.Epoch,
		members: members,
		cancel:  cancel,
		limit:   wire.MaxDatagramBytes,
		notify:  make(chan struct{}, 1),
		nodes:   map[protocol.NodeID]*transport.Peer{},
		replied: map[protocol.Incarnation]bool{},
		tries:   map[openKey]int{},
	}
	l.endpoint = h.Transport.NewEndpoint(cfg.Log, l)
	for _, p := range l.endpoint.Connect(ctx, lifetime, members) {
		l.nodes[p.Node.ID] = p
		l.limit = min(l.limit, p.Node.DatagramLimit())
	}

	cfg.Zone = h.ForwardingZone()
	l.limit -= cfg.Target.ForwardedPeers(cfg.Zone) * h.Transport.PeerBytes()
	cfg.BlockBytes = wire.BlockLimit(l.limit)
	cfg.JoinedBytes = joinedRepairBytes
	return l
}

// Paths returns the nodes as an open has seen them, and the smallest of their datagram limits.
func Paths(res *takeover.Result) (peers map[protocol.NodeID]*transport.Peer, limit int) {
	l, _ := res.Link.(*link)
	return l.nodes, l.limit
}

func (l *link) Attach(call *takeover.Call) {
	l.call = call
	l.endpoint.Register()
}

func (l *link) Close() {
	l.endpoint.Unregister()
	l.cancel()
}

func (l *link) Push() {
	var out transport.Outbox
	l.Advance(l.conn.Now(), &out)
	l.conn.Transport.Send(&out)
}

func (l *link) Wait(ctx context.Context) bool {
	t := l.conn.Transport
	if !t.PollUntil(func() bool { return len(l.notify) > 0 }) {
		defer t.EndWait()
	}
	select {
	case <-l.notify:
	case <-ctx.Done():
		return false
	}
	if l.call.Status().Stage == protocol.StageInstall {
		t.ExpectWait() // for the replies to Activate
	}
	return true
}

func (l *link) Repeat(m *protocol.Open) {
	var out transport.Outbox
	l.mu.Lock()
	for _, member := range l.members {
		if l.replied[member.Incarnation] {
			_ = l.nodes[member.Node].Send(l.conn.Now(), &out, m) // it was encoded before
		}
	}
	l.mu.Unlock()
	l.conn.Transport.Send(&out)
}

func (l *link) Absent() (missing, replaced []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, m := range l.members {
		if l.replied[m.Incarnation] {
			continue
		}
		missing = append(missing, string(m.Node))
		if inc := l.nodes[m.Node].Node.Incarnation(); inc != 0 && inc != m.Incarnation && l.replied[inc] {
			replaced = append(replaced, string(m.Node))
		}
	}
	return missing, replaced
}

// Flush does nothing, because an open never defers its messages.
func (l *link) Flush(protocol.Time, *transport.Outbox) {}

// OnLookup does nothing, because the next retransmission uses the new address.
func (l *link) OnLookup(transport.Lookup) {}

func (l *link) Closed() { l.cancel() }

func (l *link) OnAck(now protocol.Time, h wire.Header, a *protocol.Ack) {
	if a.Kind == protocol.AckWatermark {
		return // it answers a heartbeat of the writer that is being reopened
	}
	if a.Epoch == l.epoch { // acks for other epochs belong to a writer in this process
		l.conn.Counters.Refusal(a.Status)
		if a.Status == protocol.StatusWrongIncarnation { // another node answers at its address
			l.withPeer(a.Incarnation, (*transport.Peer).Relocate)
		} else {
			l.noteReply(h)
		}
	}
	l.call.Handle(now, a)
}

func (l *link) OnReply(now protocol.Time, h wire.Header, m protocol.Reply, whole bool) {
	l.noteReply(h)
	l.conn.Counters.Refusal(m.Outcome())
	r, ok := m.(*protocol.OpenReply)
	if ok && r.Log == l.id && r.Epoch == l.epoch && !whole && r.Status == protocol.StatusOK &&
		r.Through < protocol.MaxLSN {
		// The reply was truncated to fit a datagram. The opener accepts only one reply per node, so
		// discard this one and request the full reply over HTTP.
		l.withPeer(r.Incarnation, func(p *transport.Peer) { l.post(p, l.call.Open()) })
		return
	}
	l.call.Handle(now, m)
}

// noteReply records that a node has replied, and the port of the log's shard on that node.
func (l *link) noteReply(h wire.Header) {
	l.mu.Lock()
	l.replied[h.Incarnation] = true
	l.mu.Unlock()
	l.withPeer(h.Incarnation, func(p *transport.Peer) { p.OnReply(h) })
}

func (l *link) withPeer(inc protocol.Incarnation, use func(*transport.Peer)) {
	if i := l.members.Index(inc); i >= 0 {
		l.mu.Lock()
		defer l.mu.Unlock()
		use(l.nodes[l.members[i].Node])
	}
}

func (l *link) Tick(now protocol.Time, out *transport.Outbox) {
	l.call.Tick(now)
	l.Advance(now, out)
}

// Advance queues the opener's messages, sets its timer, and ends Wait if necessary.
func (l *link) Advance(now protocol.Time, out *transport.Outbox) {
	wake := l.call.Advance(now, func(sends []protocol.OpenSend, tick protocol.Time) {
		l.sendAll(now, out, sends)
		if tick != takeover.Never {
			l.endpoint.Arm(tick)
		}
	})
	l.conn.CountFallbacks(l.call.TakeFallbacks())
	if wake {
		select {
		case l.notify <- struct{}{}:
		default:
		}
	}
}
