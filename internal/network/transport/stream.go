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

	// redialAfter is the pause after a failed attempt to open a stream.
	redialAfter = 1000 * protocol.Millisecond
)

// stream is a TCP connection to a shard's thread. It is opened on first use.
type stream struct {
	open     atomic.Pointer[connection]
	dialing  atomic.Bool
	redialAt atomic.Int64
	heardAt  atomic.Int64 // when a packet last arrived on it
	readTo   atomic.Int64 // when the newest append that the node has answered on it was sent
	probedAt atomic.Int64 // when its silence last made an append go by HTTP
	passedAt atomic.Int64 // when the node last answered an append by another path after that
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
	at, old := l.node.location.Load(), s.open.Load()
	if old != nil && old.http == at.http && t.socket.Alive(old.addr) {
		return old.addr, true
	}
	if at == nil || int64(t.Now()) < s.redialAt.Load() || s.dialing.Swap(true) {
		return ring.Addr{}, false
	}
	t.Go(func() {
		defer s.dialing.Store(false)
		if !s.open.CompareAndSwap(old, nil) {
			return // another dial has just succeeded
		}
		if old != nil {
			t.socket.Detach(old.addr)
		}
		addr, err := t.dialStream(l.node, at, l.port)
		if err != nil {
			s.redialAt.Store(int64(t.Now() + redialAfter))
			t.cfg.Log.Debug("btrlog: cannot open a stream", "node", string(l.node.ID), "port", l.port, "error", err)
			return
		}
		s.open.Store(&connection{addr, at.http})
	})
	return ring.Addr{}, false
}

// dialStream asks the node to hand a new connection to the shard with the given UDP port. TLS
// protects only that request. The stream's packets are sealed like datagrams.
func (t *Transport) dialStream(n *Node, at *location, port uint16) (ring.Addr, error) {
	req, err := http.NewRequest(http.MethodGet, fmt.Sprintf("http://%s%s?port=%d", at.host, streamPath, port), nil)
	if err != nil {
		return ring.Addr{}, err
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
		return ring.Addr{}, err
	}
	return t.socket.Attach(conn, wire.MaxFrameBytes+seal.Overhead)
}
