package transport

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync/atomic"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/ring"
	"github.com/btrlog/btrlog/internal/wire"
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
		addr, err := t.dialStream(at, l.port)
		if err != nil {
			s.redialAt.Store(int64(t.Now() + redialAfter))
			t.cfg.Log.Debug("btrlog: cannot open a stream", "node", string(l.node.ID), "port", l.port, "error", err)
			return
		}
		s.open.Store(&connection{addr, at.http})
	})
	return ring.Addr{}, false
}

func (t *Transport) dialStream(at *location, port uint16) (ring.Addr, error) {
	ctx, cancel := context.WithTimeout(t.ctx, t.cfg.Timeout)
	defer cancel()
	conn, err := t.dialer.DialContext(ctx, "tcp", at.http)
	if err != nil {
		return ring.Addr{}, err
	}
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	err = upgrade(conn, at.host, port)
	if !stop() || err != nil {
		conn.Close()
		return ring.Addr{}, errors.Join(err, ctx.Err())
	}
	return t.socket.Attach(conn, wire.MaxFrameBytes)
}

// upgrade asks the node to hand conn to the shard with the given UDP port.
func upgrade(conn net.Conn, host string, port uint16) error {
	req, err := http.NewRequest(http.MethodGet, fmt.Sprintf("http://%s%s?port=%d", host, streamPath, port), nil)
	if err != nil {
		return err
	}
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", streamProtocol)
	if err := req.Write(conn); err != nil {
		return err
	}
	reader := bufio.NewReader(conn)
	resp, err := http.ReadResponse(reader, req)
	switch {
	case err != nil:
		return err
	case resp.StatusCode != http.StatusSwitchingProtocols:
		return fmt.Errorf("the node replied %s", resp.Status)
	case reader.Buffered() > 0:
		return errors.New("the node sent data before the first request")
	}
	return nil
}
