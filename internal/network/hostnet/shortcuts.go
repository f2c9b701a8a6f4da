package hostnet

import (
	"cmp"
	"context"
	"net"
)

// Shortcuts maps the addresses that nodes advertise to those at which this process reaches them.
// Behind mapped ports, as in a container, an advertised address may work only from outside.
type Shortcuts map[string]string

type shortcutsKey struct{}

// WithShortcuts returns a context for a client that takes the given shortcuts.
func WithShortcuts(ctx context.Context, s Shortcuts) context.Context {
	return context.WithValue(ctx, shortcutsKey{}, s)
}

// ShortcutsOf returns the shortcuts of a context, or nil.
func ShortcutsOf(ctx context.Context) Shortcuts {
	s, _ := ctx.Value(shortcutsKey{}).(Shortcuts)
	return s
}

// To returns the address to use for an advertised one. Apply it only once, because the inner ports
// may overlap the outer ones.
func (s Shortcuts) To(advertised string) string { return cmp.Or(s[advertised], advertised) }

// Dial is like the function [Dial], but takes the shortcuts.
func (s Shortcuts) Dial(n Network) Dialer {
	if len(s) == 0 {
		return Dial(n)
	}
	dial := dialerOf(n)
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		return dial(ctx, network, s.To(address))
	}
}
