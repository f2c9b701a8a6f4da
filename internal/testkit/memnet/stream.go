package memnet

import (
	"io"
	"net"
	"net/netip"
	"syscall"
	"time"
)

const backlog = 1024

type listener struct {
	host    *Host
	addr    netip.AddrPort
	backlog chan *conn
}

// Listen accepts connections at a port of the process's address.
func (h *Host) Listen(at netip.AddrPort) (net.Listener, error) {
	n := h.network
	n.mu.Lock()
	defer n.mu.Unlock()
	addr, err := h.bind(at.Port())
	if err != nil {
		return nil, err
	}
	if n.listeners[n.outside(addr)] != nil {
		return nil, syscall.EADDRINUSE
	}

	l := &listener{host: h, addr: addr, backlog: make(chan *conn, backlog)}
	n.listeners[n.outside(addr)] = l
	h.open[l] = struct{}{}
	return l, nil
}

func (l *listener) Accept() (net.Conn, error) {
	c, ok := <-l.backlog
	if !ok {
		return nil, net.ErrClosed
	}
	return c, nil
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.addr) }
func (l *listener) Close() error   { return l.host.close(l) }

func (l *listener) closeLocked() {
	delete(l.host.network.listeners, l.host.network.outside(l.addr))
	close(l.backlog)
	for c := range l.backlog {
		c.closeLocked()
	}
}

// conn is one end of a connection.
type conn struct {
	host          *Host
	local, remote netip.AddrPort
	in, out       *queue
}

func (h *Host) newConn(local, remote netip.AddrPort) *conn {
	c := &conn{host: h, local: local, remote: remote, in: h.network.newQueue(h.Addr)}
	c.in.ofStream = true
	h.open[c] = struct{}{}
	return c
}

func (c *conn) Read(p []byte) (n int, _ error) {
	ended := false
	err := c.in.await(func(first *packet) bool {
		ended = len(first.data) == 0
		n = copy(p, first.data)
		first.data = first.data[n:]
		return !ended && len(first.data) == 0
	})
	switch {
	case err != nil:
		return 0, c.failure("read", err)
	case ended:
		return 0, io.EOF
	}
	return n, nil
}

func (c *conn) Write(p []byte) (int, error) {
	c.host.network.mu.Lock()
	defer c.host.network.mu.Unlock()
	if c.in.closed {
		return 0, c.failure("write", net.ErrClosed)
	}
	if len(p) > 0 {
		c.out.add(c.local, p)
	}
	return len(p), nil
}

func (c *conn) failure(op string, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: err}
}

func (c *conn) Close() error { return c.host.close(c) }

func (c *conn) closeLocked() {
	c.in.closeLocked()
	c.out.add(c.local, nil)
}

func (c *conn) LocalAddr() net.Addr           { return net.TCPAddrFromAddrPort(c.local) }
func (c *conn) RemoteAddr() net.Addr          { return net.TCPAddrFromAddrPort(c.remote) }
func (c *conn) SetDeadline(t time.Time) error { return c.SetReadDeadline(t) }

func (c *conn) SetReadDeadline(t time.Time) error {
	c.in.setDeadline(t)
	return nil
}

// SetWriteDeadline has nothing to limit, because no write waits.
func (*conn) SetWriteDeadline(time.Time) error { return nil }
