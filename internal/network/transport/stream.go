package transport

import (
	"fmt"
	"net"
	"net/http"
	"sync/atomic"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/seal"
	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	streamPath     = "/btrlog/v1/stream"
	streamProtocol = "btrlog-stream"

	streamPacketBytes = wire.MaxFrameBytes + seal.Overhead

	// redialAfter is the pause after a failed attempt to open a stream.
	redialAfter = 1000 * protocol.Millisecond
)

// stream is a TCP connection to a shard's thread. It is opened on first use.
type stream struct {
	open     atomic.Pointer[connection]
	dialing  atomic.Bool
	redialAt atomic.Int64 // zero unless the last attempt has failed
	heardAt  atomic.Int64 // when a packet last arrived on it, or when it was opened
	readTo   atomic.Int64 // when the newest append that the node has answered on it was sent
	probedAt atomic.Int64 // when its silence last made an append go by HTTP
	passedAt atomic.Int64 // when the node first answered an append by another path after that
}

type connection struct {
	addr ring.Addr
	http string // where the node was when it was dialed
}

func (s *stream) is(a ring.Addr) bool {
	c := s.open.Load()
	return c != nil && c.addr == a
}

// openStream returns the address of one of a lane's streams. If the stream is not open, it dials in
// the background and returns false.
func (t *Transport) openStream(l *lane, s *stream) (ring.Addr, bool) {
	to, ok := t.earlyStream(l, s)
	return to, ok && !s.dialing.Load()
}

// earlyStream is like openStream, but also returns a stream that is being dialed, unless the last
// attempt has failed. Its packets wait for the connection. By HTTP they would cost many times as
// much, and a crowd of clients that start together would leave a node no time to accept streams.
func (t *Transport) earlyStream(l *lane, s *stream) (ring.Addr, bool) {
	at, old := l.node.location.Load(), s.open.Load()
	if old != nil && old.http == at.http && t.socket.Alive(old.addr) {
		return old.addr, s.redialAt.Load() == 0
	}
	if at == nil || int64(t.Now()) < s.redialAt.Load() || s.dialing.Swap(true) {
		return ring.Addr{}, false
	}
	if s.open.Load() != old { // another dial has just ended
		s.dialing.Store(false)
		return ring.Addr{}, false
	}
	if old != nil {
		t.socket.Detach(old.addr)
	}
	addr := t.socket.Expect(streamPacketBytes)
	s.open.Store(&connection{addr, at.http})
	hopeful := s.redialAt.Load() == 0
	t.Go(func() {
		defer s.dialing.Store(false)
		began := t.Now()
		if err := t.dialStream(l.node, at, l.port, addr); err != nil {
			s.redialAt.Store(int64(t.Now() + redialAfter))
			t.socket.Detach(addr)
			t.cfg.Log.Debug("btrlog: cannot open a stream", "node", string(l.node.ID), "port", l.port, "error", err)
			return
		}
		l.node.noteDelay(t.Now() - began)
		s.redialAt.Store(0)
		s.heardAt.Store(int64(t.Now()))
	})
	return addr, hopeful
}

// dialStream asks the node to hand a new connection to the shard with the given UDP port. TLS
// protects only that request. The stream's packets are sealed like datagrams.
func (t *Transport) dialStream(n *Node, at *location, port uint16, addr ring.Addr) error {
	req, err := http.NewRequest(http.MethodGet, fmt.Sprintf("http://%s%s?port=%d", at.host, streamPath, port), nil)
	if err != nil {
		return err
	}
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", streamProtocol)
	var m *auth.Material
	if t.cfg.Credentials != nil {
		m = t.cfg.Credentials.Current()
	}
	conn, err := t.exchange(n, at, m, req, http.StatusSwitchingProtocols,
		func(net.Conn, *http.Response) error { return nil })
	if err != nil {
		return err
	}
	return t.socket.Connect(addr, conn)
}
