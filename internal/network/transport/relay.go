package transport

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/auth/seal"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// linkBytes bounds the packets that wait for one peer, and relayBytes those for all peers. A
	// link holds a writer's default window.
	linkBytes  = 20 << 20
	relayBytes = 64 << 20
	// linkIdle is how long a link keeps its buffers without being used.
	linkIdle = 20 * time.Second
	// entryBytes is the size of the fields before each packet in a link's queue: the size of the
	// packet with its prefix (4), the shard's port (2) and the size of the prefix (2).
	entryBytes = 8
	// maxPaused bounds the streams of one link that wait after a failed attempt to open them.
	maxPaused = 256
)

// RelayOutcome says what became of a packet that a client asked to have forwarded.
type RelayOutcome uint8

// The outcomes. The packet is lost in all but the first, and the client then sends it directly.
const (
	RelaySent        RelayOutcome = iota
	RelayUnknownPeer              // the peer is not a known node of this zone
	RelayFull                     // the queue or the stream's backlog was full
	RelayUnreachable              // no stream to the peer's shard could be opened
	// RelayEnd is one more than the highest valid RelayOutcome.
	RelayEnd
)

func (o RelayOutcome) String() string {
	return [RelayEnd]string{"sent", "unknown_peer", "full", "unreachable"}[o]
}

// Relay is a forwarder's side of forwarding. It passes packets to the other nodes of its zone, to
// which it is an ordinary client with the node's certificate. It is safe for concurrent use.
//
// A shard only copies a packet into the peer's queue. One goroutine for each peer seals and sends,
// so the shard's own ack waits for no network, and the peer waits for no disk.
//
// Packets always travel on streams. No reply comes back, so with datagrams the relay would not
// notice that a peer has restarted and has forgotten the session.
type Relay struct {
	transport *Transport
	cancel    context.CancelFunc
	starting  sync.Once
	start     func() // opens the socket when the first packet needs it
	startErr  error
	links     atomic.Pointer[map[protocol.Incarnation]*link]
	queued    atomic.Int64
	outcomes  [RelayEnd]atomic.Uint64
}

// link is the way to one peer.
type link struct {
	record  atomic.Pointer[meta.NodeRecord] // nil once the peer has left the zone
	node    *Node
	running atomic.Bool
	wake    chan struct{}
	held    atomic.Int64 // bytes in the queue and in the batch that is being sent

	mu    sync.Mutex
	queue []byte

	// The link's goroutine owns the remaining fields.
	streams   map[linkStream]ring.Addr
	redialAt  map[linkStream]protocol.Time
	refreshAt protocol.Time // when a port that no session lists may cause a new session
	batch     *ring.Batch
	sealed    []byte
}

// linkStream identifies a stream. Large packets have their own, so small ones never queue behind
// them in the kernel.
type linkStream struct {
	port uint16
	bulk bool
}

// NewRelay returns a Relay without peers. The caller must close it.
func NewRelay(cfg Config, cluster wire.ClusterID, catalog *meta.Catalog) *Relay {
	ctx, cancel := context.WithCancel(context.Background())
	r := &Relay{transport: New(ctx, cfg), cancel: cancel}
	r.start = func() { r.startErr = r.transport.Start(cluster, catalog) }
	r.links.Store(&map[protocol.Incarnation]*link{})
	return r
}

// Close drops the queued packets and closes all connections. No call of Pass may be in progress or
// follow.
func (r *Relay) Close() {
	r.cancel()
	// This waits for a start in progress, whose socket must be closed too.
	r.starting.Do(func() { r.startErr = ring.ErrClosed })
	r.transport.Close()
}

// SetPeers replaces the nodes to which the relay sends. Calls must not overlap.
func (r *Relay) SetPeers(peers []meta.NodeRecord) {
	old, links := *r.links.Load(), make(map[protocol.Incarnation]*link, len(peers))
	for _, p := range peers {
		l := old[p.Incarnation]
		if l == nil {
			l = &link{node: &Node{ID: p.ID}, wake: make(chan struct{}, 1), streams: map[linkStream]ring.Addr{}}
		}
		l.record.Store(&p)
		links[p.Incarnation] = l
	}
	r.links.Store(&links)
	for inc, l := range old {
		if links[inc] == nil {
			l.record.Store(nil)
		}
	}
}

// Count returns the number of packets that had the given outcome.
func (r *Relay) Count(o RelayOutcome) uint64 { return r.outcomes[o].Load() }

// Pass copies the messages in body into the queue of a peer. It never blocks, and it does not
// allocate in the steady state. It returns false if the peer is unknown.
func (r *Relay) Pass(to *wire.Peer, prefix *wire.Forwarded, body []byte) (known bool) {
	l := (*r.links.Load())[to.Incarnation]
	if l == nil {
		r.outcomes[RelayUnknownPeer].Add(1)
		return false
	}
	l.mu.Lock()
	at := len(l.queue)
	if l.held.Load()+int64(len(body)) > linkBytes || r.queued.Load()+int64(len(body)) > relayBytes {
		l.mu.Unlock()
		r.outcomes[RelayFull].Add(1)
		return true
	}
	var room [wire.HeaderBytes]byte
	l.queue = prefix.Append(append(l.queue, room[:entryBytes]...))
	binary.LittleEndian.PutUint16(l.queue[at+4:], to.Port)
	binary.LittleEndian.PutUint16(l.queue[at+6:], uint16(len(l.queue)-at-entryBytes))
	l.queue = append(append(l.queue, room[:]...), body...) // the link's goroutine fills in the header
	binary.LittleEndian.PutUint32(l.queue[at:], uint32(len(l.queue)-at-entryBytes))
	l.held.Add(int64(len(l.queue) - at))
	r.queued.Add(int64(len(l.queue) - at))
	l.mu.Unlock()
	if !l.running.Load() && !l.running.Swap(true) {
		inc := to.Incarnation
		r.transport.Go(func() { r.run(l, inc) })
	}
	select {
	case l.wake <- struct{}{}:
	default:
	}
	return true
}

// run sends a link's packets until the relay is closed or the peer has left.
func (r *Relay) run(l *link, inc protocol.Incarnation) {
	t := r.transport
	idle := time.NewTicker(linkIdle)
	defer idle.Stop()
	var taken []byte
	for used := false; ; {
		select {
		case <-t.ctx.Done():
			return
		case <-l.wake:
			used = true
		case <-idle.C:
			if !used {
				taken, l.sealed = nil, nil
			}
			if !used && l.record.Load() == nil {
				l.disconnect(t)
				return
			}
			used = false
		}
		l.mu.Lock()
		taken, l.queue = l.queue, taken[:0]
		l.mu.Unlock()
		for rest := taken; len(rest) > 0; {
			end := entryBytes + int(binary.LittleEndian.Uint32(rest))
			port, prefix := binary.LittleEndian.Uint16(rest[4:]), int(binary.LittleEndian.Uint16(rest[6:]))
			r.outcomes[r.send(l, inc, port, rest[entryBytes:end], prefix)].Add(1)
			rest = rest[end:]
		}
		l.held.Add(-int64(len(taken)))
		r.queued.Add(-int64(len(taken)))
	}
}

// send completes the header of a packet that has a prefix of the given size, and sends the packet.
func (r *Relay) send(l *link, inc protocol.Incarnation, port uint16, data []byte, prefix int) RelayOutcome {
	t, key := r.transport, linkStream{port, len(data) > lightBytes}
	to, keys, ok := l.way(t, inc, key)
	if !ok && l.mayConnect(t.Now(), t.cfg.Credentials != nil, inc, key) {
		if err := r.connect(l, key); err != nil {
			l.pause(t.Now(), key)
			if t.ctx.Err() == nil {
				t.cfg.Log.Repeat(slog.LevelWarn, string(l.node.ID), "cannot forward to a node of this zone; "+
					"clients send to it directly", "node", string(l.node.ID), "error", err)
			}
		}
		to, keys, ok = l.way(t, inc, key)
	}
	if !ok {
		return RelayUnreachable
	}
	wire.PutHeader((*[wire.HeaderBytes]byte)(data[prefix:]), wire.Header{Cluster: t.cluster, Incarnation: inc},
		wire.BodyCRC(data[prefix+wire.HeaderBytes:]))
	if keys != nil {
		l.sealed = keys.Seal(l.sealed[:0], nil, data, true, time.Duration(t.Now()))
		data = l.sealed
	}
	l.batch.Add(to, data)
	if sent, _ := t.socket.SendBatch(l.batch); sent == 0 { // an error means that the relay is closing
		return RelayFull
	}
	return RelaySent
}

// mayConnect reports whether the link may try to open a stream now. Clients choose the ports, so a
// wrong port must neither keep the link busy nor delay the streams to other ports.
func (l *link) mayConnect(now protocol.Time, sealed bool, inc protocol.Incarnation, key linkStream) bool {
	if s := l.node.session.current.Load(); sealed && (s.keys(inc, key.port) == nil || now >= s.expires) {
		return now >= l.refreshAt // the peer may have restarted with other ports
	}
	if until, ok := l.redialAt[key]; ok {
		return now >= until
	}
	maps.DeleteFunc(l.redialAt, func(_ linkStream, until protocol.Time) bool { return now >= until })
	return len(l.redialAt) < maxPaused
}

// pause notes a failed attempt to open a stream.
func (l *link) pause(now protocol.Time, key linkStream) {
	if l.redialAt == nil {
		l.redialAt = map[linkStream]protocol.Time{}
	}
	l.refreshAt = now + redialAfter
	if _, ok := l.redialAt[key]; ok || len(l.redialAt) < maxPaused {
		l.redialAt[key] = now + redialAfter
	}
}

// way returns an open stream and its keys. The keys are nil if the node has no credentials.
func (l *link) way(t *Transport, inc protocol.Incarnation, key linkStream) (ring.Addr, *seal.Channels, bool) {
	to, ok := l.streams[key]
	if !ok || !t.socket.Alive(to) {
		return to, nil, false
	}
	if t.cfg.Credentials == nil {
		return to, nil, true
	}
	s := l.node.session.current.Load()
	if s == nil || t.Now() >= s.expires {
		return to, nil, false
	}
	if t.Now() >= s.renew {
		t.renew(l.node, s)
	}
	keys := s.keys(inc, key.port)
	return to, keys, keys != nil
}

// connect opens a stream. The peer may have moved or restarted, so connect also resolves its
// address and makes a new session. The peer refuses a port that belongs to none of its shards.
func (r *Relay) connect(l *link, key linkStream) error {
	t, record := r.transport, l.record.Load()
	if record == nil {
		return errors.New("it has left the zone")
	}
	if r.starting.Do(r.start); r.startErr != nil {
		return r.startErr
	}
	ctx, cancel := context.WithTimeout(t.ctx, t.cfg.Timeout)
	defer cancel()
	if _, _, err := t.setLocation(ctx, l.node, record); err != nil {
		return err
	}
	if t.cfg.Credentials != nil {
		s, err := t.makeSession(l.node, l.node.session.current.Load())
		if err != nil {
			return fmt.Errorf("make a session: %w", err)
		}
		l.node.session.current.Store(s)
		if !slices.Contains(s.Ports, key.port) {
			return fmt.Errorf("a client named port %d, which belongs to none of its shards", key.port)
		}
	}
	to := t.socket.Expect(streamPacketBytes)
	if err := t.dialStream(l.node, l.node.location.Load(), key.port, to); err != nil {
		t.socket.Detach(to)
		return fmt.Errorf("open a stream: %w", err)
	}
	if old, ok := l.streams[key]; ok {
		t.socket.Detach(old)
	}
	if l.batch == nil {
		l.batch = t.socket.NewBatch(1)
	}
	l.streams[key] = to
	return nil
}

func (l *link) disconnect(t *Transport) {
	for _, to := range l.streams {
		t.socket.Detach(to)
	}
}
