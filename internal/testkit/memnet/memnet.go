// Package memnet is a network in memory, with datagrams and connections. It waits only on channels
// and timers, so it runs on the clock of testing/synctest.
package memnet

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/network/hostnet"
)

const (
	// Delay is the time that a packet takes.
	Delay = 250 * time.Microsecond

	mtu            = 1500
	firstEphemeral = 32768
	redialEvery    = time.Second // as the kernel repeats a SYN
)

// Network joins hosts. Its methods, and those of all that it returns, may be called concurrently.
type Network struct {
	mu        sync.Mutex
	listeners map[netip.AddrPort]*listener
	sockets   map[netip.AddrPort]*socket
	queues    map[*queue]struct{} // all that are open
	cut       func(a, b netip.Addr) bool
	ports     map[netip.Addr]uint16 // ephemeral ports used so far
	published map[netip.AddrPort]netip.AddrPort
	rates     map[netip.Addr]int // see SetRate
	lag       time.Duration      // see SetLag
}

// New returns a network in which every host reaches every other.
func New() *Network {
	return &Network{
		listeners: map[netip.AddrPort]*listener{},
		sockets:   map[netip.AddrPort]*socket{},
		queues:    map[*queue]struct{}{},
		cut:       func(_, _ netip.Addr) bool { return false },
		ports:     map[netip.Addr]uint16{},
		published: map[netip.AddrPort]netip.AddrPort{},
		rates:     map[netip.Addr]int{},
	}
}

// SetCuts replaces the rule that says which addresses cannot reach each other. Between those,
// datagrams are lost, and connections stall until the cut ends.
func (n *Network) SetCuts(cut func(a, b netip.Addr) bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cut = cut
	for q := range n.queues {
		q.wake()
	}
}

// SetRate limits what a host sends on each connection, and to each socket. That is what fair shares
// of a slow link come to.
func (n *Network) SetRate(from netip.Addr, bytesPerSecond int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.rates[from] = bytesPerSecond
}

// SetLag adds a time to each round trip.
func (n *Network) SetLag(lag time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lag = lag
}

// Silence makes all open connections lose what is sent on them from now on, as a firewall does that
// has forgotten them. Neither end is told. Datagrams and new connections work.
func (n *Network) Silence() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for q := range n.queues {
		q.silenced = q.ofStream
	}
}

// Publish makes whatever later listens at the inner address listen at the outer one instead, as a
// container's port does.
func (n *Network) Publish(inner, outer netip.AddrPort) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.published[inner] = outer
}

// outside returns the address at which others find a listener or a socket.
func (n *Network) outside(inner netip.AddrPort) netip.AddrPort {
	return cmp.Or(n.published[inner], inner)
}

// Reaches reports whether no cut lies between two addresses.
func (n *Network) Reaches(a, b netip.Addr) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return !n.cut(a, b)
}

// Host is the network as one process sees it. Several processes may share an address.
type Host struct {
	Addr netip.Addr

	network *Network
	open    map[closer]struct{} // nil once the process is dead
}

// closer is whatever a process has opened. The caller holds the network's lock.
type closer interface{ closeLocked() }

var _ hostnet.Network = (*Host)(nil)

// Host returns a new process at an address.
func (n *Network) Host(addr netip.Addr) *Host {
	return &Host{Addr: addr, network: n, open: map[closer]struct{}{}}
}

// Kill closes all that the process has opened, and lets it open nothing more.
func (h *Host) Kill() {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	for c := range h.open {
		c.closeLocked()
	}
	h.open = nil
}

// MTU is that of Ethernet.
func (*Host) MTU() int { return mtu }

func (h *Host) close(c closer) error {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	if _, ok := h.open[c]; !ok {
		return net.ErrClosed
	}
	delete(h.open, c)
	c.closeLocked()
	return nil
}

// bind returns the process's address with a port, or with a free one for port zero.
func (h *Host) bind(port uint16) (netip.AddrPort, error) {
	if h.open == nil {
		return netip.AddrPort{}, net.ErrClosed
	}
	if port == 0 {
		h.network.ports[h.Addr]++
		port = firstEphemeral | h.network.ports[h.Addr]
	}
	return netip.AddrPortFrom(h.Addr, port), nil
}

// DialContext connects to a numeric address.
func (h *Host) DialContext(ctx context.Context, _, address string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(address)
	for pause := 2 * Delay; err == nil; pause = redialEvery {
		select {
		case <-ctx.Done():
			err = ctx.Err()
			continue
		case <-time.After(pause):
		}

		var c *conn
		c, err = h.connect(to)
		if c != nil {
			return c, nil
		}
	}
	return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: net.TCPAddrFromAddrPort(to), Err: err}
}

// connect returns neither a connection nor an error while a cut swallows the attempt.
func (h *Host) connect(to netip.AddrPort) (*conn, error) {
	n := h.network
	n.mu.Lock()
	defer n.mu.Unlock()
	from, err := h.bind(0)
	if err != nil || n.cut(h.Addr, to.Addr()) {
		return nil, err
	}
	l := n.listeners[to]
	if l == nil || len(l.backlog) == cap(l.backlog) {
		return nil, syscall.ECONNREFUSED
	}

	near := h.newConn(from, to)
	far := l.host.newConn(to, from)
	near.out = far.in
	far.out = near.in
	l.backlog <- far
	return near, nil
}
