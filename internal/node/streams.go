package node

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"sync"
	"syscall"

	"github.com/btrlog/btrlog/internal/auth/seal"
	"github.com/btrlog/btrlog/internal/base/intake"
	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/node/respond"
)

// StreamPath upgrades a GET request to a stream, which carries messages too large for a datagram.
// The query parameter "port" selects a shard by its UDP port. After the upgrade, both sides
// exchange length-prefixed packets (ring.Socket.Attach).
const StreamPath = "/btrlog/v1/stream"

// streamProtocol is the value of the Upgrade header.
const streamProtocol = "btrlog-stream"

// maxStreams bounds the streams of a node. A client has up to four to each shard.
const maxStreams = 2048

// streamBacklog bounds the replies that wait for one stream, in bytes. It is small, because a
// client could open many streams, request records on each, and never read them.
const streamBacklog = 128 << 10

// attached maps a shard's streams to their clients, so that each slot can be released when its
// stream ends.
type attached struct {
	mu   sync.Mutex
	from map[ring.Addr]streamClient
}

type streamClient struct {
	address string
	host    [16]byte // the IP address in its 16-byte form
	by      *caller  // nil if it is anonymous
	asked   ring.Addr
}

// serveStream hands a connection to the thread of a shard.
func (n *Node) serveStream(w http.ResponseWriter, r *http.Request) {
	port, _ := strconv.ParseUint(r.URL.Query().Get("port"), 10, 16)
	var t *thread
	for _, one := range n.threads {
		if one.published == uint16(port) {
			t = one
		}
	}
	switch {
	case t == nil:
		http.Error(w, fmt.Sprintf("no shard of this node has UDP port %d", port), http.StatusNotFound)
		return
	case r.Header.Get("Upgrade") != streamProtocol:
		w.Header().Set("Upgrade", streamProtocol)
		http.Error(w, "upgrade to "+streamProtocol, http.StatusUpgradeRequired)
		return
	case t.vitals.stuckFor() > 0: // only the thread frees a stream's slot, and all shards share the slots
		respond.Busy(w, "the shard is stalled; its disk may hang")
		return
	}
	if err := n.streams.Enter(r.RemoteAddr); err != nil {
		respond.Busy(w, err.Error())
		return
	}
	a, err := t.attach(w)
	if err != nil {
		n.streams.Leave(r.RemoteAddr)
		n.cfg.Logger.Debug("stream not accepted", "from", r.RemoteAddr, "error", err)
		return
	}
	t.attached.mu.Lock()
	defer t.attached.mu.Unlock()
	if t.attached.from == nil {
		t.attached.from = make(map[ring.Addr]streamClient)
	}
	from, _ := netip.ParseAddrPort(r.RemoteAddr) // of a TCP connection
	t.attached.from[a] = streamClient{r.RemoteAddr, from.Addr().As16(), callerOf(r), askedBy(r)}
}

// askedBy returns the local address of a request's connection, without the port.
func askedBy(r *http.Request) ring.Addr {
	local, _ := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	return ring.AddrFrom(local.AddrPort()).Host()
}

func (t *thread) attach(w http.ResponseWriter) (ring.Addr, error) {
	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		http.Error(w, "streams require HTTP/1.1", http.StatusHTTPVersionNotSupported)
		return ring.Addr{}, err
	}
	if buffered.Reader.Buffered() > 0 {
		conn.Close()
		return ring.Addr{}, errors.New("the client did not wait for the answer")
	}
	if _, err := fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n",
		streamProtocol); err != nil {
		conn.Close()
		return ring.Addr{}, err
	}
	// The shard's thread reads the socket itself, so the connection stops using TLS here. The
	// stream's packets are sealed like datagrams.
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn()
	}
	return t.socket.Attach(conn, maxRequestBytes+seal.Overhead)
}

// SyscallConn exposes the raw connection to ring.Socket.Attach.
func (c *boundConn) SyscallConn() (syscall.RawConn, error) {
	return c.Conn.(syscall.Conn).SyscallConn() // of a TCP listener
}

// leave releases the slots of streams that have ended. It also ends a stream when the
// credential that opened it is revoked or expires. A client with a new credential dials again.
func (t *thread) leave(slots *intake.Slots) {
	t.attached.mu.Lock()
	defer t.attached.mu.Unlock()
	for a, from := range t.attached.from {
		if from.by.lapsed() != nil {
			t.socket.Detach(a)
		}
		if !t.socket.Alive(a) {
			delete(t.attached.from, a)
			slots.Leave(from.address)
		}
	}
}

// streamQueues counts what each stream has in the backlog. It pauses a stream that has more than
// its share, so that TCP slows the client. Only the shard's thread uses it.
type streamQueues struct {
	byStream map[ring.Addr]streamQueue
	bytes    int
}

type streamQueue struct {
	bytes  int
	paused bool
}

const (
	// streamedBytes is what the streams share. Each may exceed its share by what one receive reads.
	streamedBytes = 8 << 20
	// maxStreamedBytes bounds the sum of those excesses. Further messages are refused.
	maxStreamedBytes = 64 << 20
)

func (s *streamQueues) share() int { return streamedBytes / max(1, len(s.byStream)) }

// add counts a message, unless it must be refused.
func (s *streamQueues) add(socket *ring.Socket, from ring.Addr, size int) bool {
	q := s.byStream[from]
	if q.bytes > 0 && q.bytes+size > maxStreamedBytes-s.bytes || s.bytes > maxStreamedBytes {
		return false
	}
	if s.byStream == nil {
		s.byStream = make(map[ring.Addr]streamQueue)
	}
	q.bytes, s.bytes = q.bytes+size, s.bytes+size
	if !q.paused && q.bytes > s.share() {
		q.paused = true
		socket.Pause(from, true)
	}
	s.byStream[from] = q
	return true
}

func (s *streamQueues) remove(socket *ring.Socket, from ring.Addr, size int) {
	q := s.byStream[from]
	q.bytes, s.bytes = q.bytes-size, s.bytes-size
	if q.paused && q.bytes <= s.share()/2 {
		q.paused = false
		socket.Pause(from, false)
	}
	if s.byStream[from] = q; q.bytes == 0 {
		delete(s.byStream, from)
	}
}
