// Package transport is the client's network layer. It moves messages between the protocol's state
// machines and the log nodes, and it drives the machines' timers. All logs of a client share one
// Transport, with one UDP socket and a few TCP connections to each node. A node that forwards
// packets to its peers has a Transport too; see Relay.
//
//	Handler ──► Peer ──► Outbox ──► datagram or stream ──► shard of a node
//	   ▲          └────► HTTP request ───────────────────►      │
//	   └─── Endpoint ◄── receiver ◄─────────────────────────────┘
//
// A Handler is either a writer or an operation that is opening a log. An Endpoint connects the
// handler to the receiver. The handler has one Peer for each node of its log. A reader has a
// Source for each node instead.
//
// The transport may drop, delay, duplicate or reorder any message. The protocol retransmits, so
// safety never depends on this package. Handlers fill an Outbox under their own lock and send the
// messages after releasing the lock. Appends allocate nothing in the steady state.
package transport

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/sparselog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/hostnet"
	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore/httpstore"
)

// Config holds the settings of a Transport.
type Config struct {
	// Log is the logger for warnings about nodes and network paths.
	Log *sparselog.Logger
	// Timeout limits each lookup and each dial. It also limits how long an HTTP request may go
	// without progress.
	Timeout time.Duration
	// MaxDatagramBytes limits the size of datagrams. Zero means that the path's MTU sets the limit.
	MaxDatagramBytes int
	// Credentials, if not nil, makes the transport use TLS and seal its packets.
	Credentials *auth.Files
	// Zone is the client's zone. It may be empty.
	Zone string
	// LookupIP resolves the host names of nodes. If it is nil, net.DefaultResolver does.
	LookupIP func(ctx context.Context, network, host string) ([]netip.Addr, error)
	// Network, if not nil, replaces the host's.
	Network hostnet.Network
	// Plug, if not nil, lets a test cut the transport off.
	Plug *hostnet.Plug
	// Shortcuts replaces addresses in the nodes' records. It may be nil.
	Shortcuts hostnet.Shortcuts
}

// Transport connects one client to one cluster. All methods may be called concurrently.
type Transport struct {
	cfg     Config
	ctx     context.Context
	began   time.Time
	cluster wire.ClusterID
	catalog *meta.Catalog

	socket *ring.Socket
	port   uint16            // of the socket
	dialer *httpstore.Dialer // apart, so that the timers of net/http keep no closed client alive
	http   *http.Client
	client string // see wire.ClientHeader

	goMu       sync.Mutex
	closed     bool // no more goroutines may start
	goroutines sync.WaitGroup

	nodes    nodeTable
	lanes    laneTable
	sessions sessionTable
	routes   routeTable
	timers   timerQueue
	outboxes outboxPool
	deferred deferredSet
	queue    roomQueue
	receiver receiver
	forwards forwardCounts

	readers    readerTable
	smallReads *smallReads // apart, because the runtime keeps a pool alive for a while
}

// New returns a Transport. Only its HTTP requests work at first; everything else requires a call to
// Start. Background work stops when ctx ends. The caller must cancel ctx before calling Close.
func New(ctx context.Context, cfg Config) *Transport {
	t := &Transport{cfg: cfg, ctx: ctx, began: time.Now(), smallReads: new(smallReads)}
	t.receiver.wake = make(chan struct{}, 1)
	t.readers.init()
	t.deferred.timer = timer{index: -1, fire: t.flushAll}
	t.queue.timer = timer{index: -1, fire: t.serveQueue}
	t.dialer = &httpstore.Dialer{Through: cfg.Plug.Dial(cfg.Network)}
	t.http = newHTTPClient(t.dialer, cfg.Credentials)
	var id [8]byte
	rand.Read(id[:]) // never fails: the program ends instead
	t.client = hex.EncodeToString(id[:])
	return t
}

// Start binds the UDP socket and starts the receiver. Node addresses come from the catalog.
func (t *Transport) Start(cluster wire.ClusterID, catalog *meta.Catalog) (err error) {
	t.cluster, t.catalog = cluster, catalog
	sockets := ring.Config{BacklogBytes: streamBacklog, Network: t.cfg.Network}
	t.socket, err = ring.Listen(netip.AddrPortFrom(netip.IPv6Unspecified(), 0), sockets)
	if err != nil { // the host may have no IPv6
		t.socket, err = ring.Listen(netip.AddrPortFrom(netip.IPv4Unspecified(), 0), sockets)
	}
	if err != nil {
		return err
	}
	t.port = t.socket.LocalAddr().Port()
	t.Go(t.background)
	if t.cfg.Credentials != nil {
		t.Go(t.keepSessions)
	}
	return nil
}

// Close notifies all handlers, waits for the background goroutines and closes all connections.
// Call it once.
func (t *Transport) Close() {
	for _, e := range t.routes.all() {
		e.handler.Closed()
	}
	if t.socket != nil {
		_ = t.socket.Close() // it fails only if it is closed already
	}
	t.goMu.Lock()
	t.closed = true
	t.goMu.Unlock()
	t.goroutines.Wait()
	t.http.CloseIdleConnections()
	t.dialer.CloseAll() // some connections do not count as idle yet
}

// Go runs f on a goroutine that Close waits for. After Close it returns false and does not run f.
func (t *Transport) Go(f func()) bool {
	t.goMu.Lock()
	defer t.goMu.Unlock()
	if t.closed {
		return false
	}
	t.goroutines.Go(f)
	return true
}

func (t *Transport) pathMTU(to netip.AddrPort) int {
	if t.cfg.Network != nil {
		return t.cfg.Network.MTU()
	}
	return ring.PathMTU(to)
}

// Now reads the monotonic clock that the state machines use.
func (t *Transport) Now() protocol.Time { return protocol.Time(time.Since(t.began)) }

// Began returns the moment at which Now was zero.
func (t *Transport) Began() time.Time { return t.began }

// HTTP returns the client for requests to the nodes' HTTP ports.
func (t *Transport) HTTP() *http.Client { return t.http }

// Stats holds the counters of a Transport.
type Stats struct {
	ring.Stats
	Unreadable      uint64 // packets that were damaged, or of another cluster or version
	Unauthenticated uint64 // packets that were not sealed by a node, or were replayed
	Shared          uint64 // sends to one shard that carried messages of several logs
	Forwarded       uint64 // messages to a peer that were sent through a forwarder
	NotForwarded    uint64 // messages for which Peer.Forward left the peer to its caller
	Connections     int    // open HTTP connections
	Waiting         int    // goroutines that wait for the receiver
}

// Stats returns the current counters.
func (t *Transport) Stats() Stats {
	return Stats{
		Stats:           t.socket.Stats(),
		Unreadable:      t.receiver.unreadable.Load(),
		Unauthenticated: t.receiver.unauthenticated.Load(),
		Shared:          t.lanes.shared.Load(),
		Forwarded:       t.forwards.forwarded.Load(),
		NotForwarded:    t.forwards.direct.Load(),
		Connections:     t.dialer.Open(),
		Waiting:         int(t.receiver.waiting.Load()),
	}
}
