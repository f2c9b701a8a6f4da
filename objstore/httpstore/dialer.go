package httpstore

import (
	"context"
	"errors"
	"net"
	"sync"
	"syscall"
)

// Dialer is a net.Dialer that tracks its open connections, so that its owner can close them all at
// shutdown. http.Transport.CloseIdleConnections is not enough for that, because it misses HTTP/2
// connections that are being established or have only just finished a request.
//
// Configure the embedded net.Dialer before first use. All methods are safe for concurrent use.
type Dialer struct {
	net.Dialer
	// Through, if not nil, opens the connections in place of the net.Dialer, within its Timeout.
	Through func(ctx context.Context, network, address string) (net.Conn, error)

	mu     sync.Mutex
	open   map[*dialed]struct{}
	closed bool
}

// dialed is one connection of a Dialer.
type dialed struct {
	net.Conn
	from *Dialer
}

// DialContext opens a tracked connection for an http.Transport. If the host has several addresses,
// the first one to answer wins. After CloseAll, DialContext returns net.ErrClosed.
func (d *Dialer) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	c, err := d.dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	out := &dialed{c, d}
	d.mu.Lock()
	over := d.closed
	if !over {
		if d.open == nil {
			d.open = make(map[*dialed]struct{})
		}
		d.open[out] = struct{}{}
	}
	d.mu.Unlock()
	if over {
		c.Close()
		return nil, net.ErrClosed
	}
	return out, nil
}

// Close closes the connection.
func (c *dialed) Close() error {
	c.from.mu.Lock()
	delete(c.from.open, c)
	c.from.mu.Unlock()
	return c.Conn.Close()
}

// SyscallConn gives access to the underlying file descriptor.
func (c *dialed) SyscallConn() (syscall.RawConn, error) {
	s, ok := c.Conn.(syscall.Conn)
	if !ok {
		return nil, errors.ErrUnsupported
	}
	return s.SyscallConn()
}

// Open returns how many connections are open.
func (d *Dialer) Open() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.open)
}

// CloseAll closes every connection, including those in use. Connections dialled later are closed
// immediately.
func (d *Dialer) CloseAll() {
	d.mu.Lock()
	d.closed = true
	open := d.open
	d.open = nil
	d.mu.Unlock()
	for c := range open {
		c.Conn.Close() // the next read or write on it fails
	}
}
