package hostnet

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"syscall"
)

// Plug lets a test cut one client off, on any network. While it is pulled, the client's packets are
// lost in both directions, and each connection breaks when it is used. A nil Plug is never pulled.
type Plug struct{ pulled atomic.Bool }

// ErrPulled is the error of all that a pulled [Plug] stops.
var ErrPulled = errors.New("the test has cut this client off")

type plugKey struct{}

// WithPlug returns a context for a client that has the given plug.
func WithPlug(ctx context.Context, p *Plug) context.Context {
	return context.WithValue(ctx, plugKey{}, p)
}

// PlugOf returns the plug of a context, or nil.
func PlugOf(ctx context.Context) *Plug {
	p, _ := ctx.Value(plugKey{}).(*Plug)
	return p
}

// Pull cuts the client off.
func (p *Plug) Pull() { p.pulled.Store(true) }

// Insert undoes Pull.
func (p *Plug) Insert() { p.pulled.Store(false) }

// IsPulled reports whether the client is cut off.
func (p *Plug) IsPulled() bool { return p != nil && p.pulled.Load() }

// Dial is like the function [Dial], for connections that pass through the plug.
func (p *Plug) Dial(n Network) Dialer {
	if p == nil {
		return Dial(n)
	}
	dial := dialerOf(n)
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		if p.IsPulled() {
			return nil, &net.OpError{Op: "dial", Net: network, Err: ErrPulled}
		}
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return plugged{conn, p}, nil
	}
}

type plugged struct {
	net.Conn
	plug *Plug
}

func (c plugged) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.plug.IsPulled() {
		return 0, c.broken("read")
	}
	return n, err
}

func (c plugged) Write(p []byte) (int, error) {
	if c.plug.IsPulled() {
		return 0, c.broken("write")
	}
	return c.Conn.Write(p)
}

// broken closes the connection, which must not go on with a gap.
func (c plugged) broken(op string) error {
	_ = c.Close() // an earlier call may have done so
	return &net.OpError{Op: op, Net: "tcp", Addr: c.RemoteAddr(), Err: ErrPulled}
}

// SyscallConn lets an event loop take the connection over. Its owner must then drop the packets.
func (c plugged) SyscallConn() (syscall.RawConn, error) {
	if raw, ok := c.Conn.(syscall.Conn); ok {
		return raw.SyscallConn()
	}
	return nil, errors.ErrUnsupported
}
