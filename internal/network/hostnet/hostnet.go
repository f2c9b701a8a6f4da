// Package hostnet lets a test give a node, a client or a command another network than its host's.
// The network travels in the context with which that part starts, so no public type names it.
package hostnet

import (
	"context"
	"net"
	"net/netip"
	"time"
)

// Network stands in for the host's network. Everywhere, nil means the real one.
type Network interface {
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
	Listen(netip.AddrPort) (net.Listener, error)
	ListenPacket(netip.AddrPort) (PacketConn, error)
	MTU() int
}

// PacketConn is the part of net.UDPConn that an event loop uses.
type PacketConn interface {
	ReadFromUDPAddrPort([]byte) (int, netip.AddrPort, error)
	WriteToUDPAddrPort([]byte, netip.AddrPort) (int, error)
	SetWriteDeadline(time.Time) error
	LocalAddr() net.Addr
	Close() error
}

type key struct{}

// With returns a context for the parts that use the given network.
func With(ctx context.Context, n Network) context.Context {
	return context.WithValue(ctx, key{}, n)
}

// Of returns the network of a context, or nil.
func Of(ctx context.Context) Network {
	n, _ := ctx.Value(key{}).(Network)
	return n
}

// Dialer opens a connection, as net.Dialer.DialContext does.
type Dialer = func(ctx context.Context, network, address string) (net.Conn, error)

// Dial returns the function with which a network connects. For the real one it is nil, which the
// transports and dialers take as their default.
func Dial(n Network) Dialer {
	if n == nil {
		return nil
	}
	return n.DialContext
}

// dialerOf is like Dial, but never returns nil.
func dialerOf(n Network) Dialer {
	if n == nil {
		return new(net.Dialer).DialContext
	}
	return n.DialContext
}

// Listen is net.ListenTCP on a network.
func Listen(n Network, at *net.TCPAddr) (net.Listener, error) {
	if n != nil {
		return n.Listen(at.AddrPort())
	}
	listener, err := net.ListenTCP("tcp", at)
	if err != nil {
		return nil, err
	}
	return listener, nil
}
