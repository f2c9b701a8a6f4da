package memnet

import (
	"net"
	"net/netip"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/network/hostnet"
)

// maxWaiting is the number of datagrams from which a socket drops further ones.
const maxWaiting = 2048

type socket struct {
	host *Host
	addr netip.AddrPort
	in   *queue
}

// ListenPacket receives datagrams at a port of the process's address.
func (h *Host) ListenPacket(at netip.AddrPort) (hostnet.PacketConn, error) {
	n := h.network
	n.mu.Lock()
	defer n.mu.Unlock()
	addr, err := h.bind(at.Port())
	if err != nil {
		return nil, err
	}
	if n.sockets[n.outside(addr)] != nil {
		return nil, syscall.EADDRINUSE
	}

	s := &socket{host: h, addr: addr, in: n.newQueue(h.Addr)}
	n.sockets[n.outside(addr)] = s
	h.open[s] = struct{}{}
	return s, nil
}

func (s *socket) ReadFromUDPAddrPort(p []byte) (n int, from netip.AddrPort, _ error) {
	err := s.in.await(func(first *packet) bool {
		n = copy(p, first.data)
		from = first.from
		return true
	})
	return n, from, err
}

func (s *socket) WriteToUDPAddrPort(p []byte, to netip.AddrPort) (int, error) {
	n := s.host.network
	n.mu.Lock()
	defer n.mu.Unlock()
	if s.in.closed {
		return 0, net.ErrClosed
	}
	peer := n.sockets[to]
	if peer != nil && !n.cut(s.addr.Addr(), to.Addr()) && len(peer.in.packets) < maxWaiting {
		peer.in.add(n.outside(s.addr), p)
	}
	return len(p), nil
}

// SetWriteDeadline has nothing to limit, because no write waits.
func (*socket) SetWriteDeadline(time.Time) error { return nil }

func (s *socket) LocalAddr() net.Addr { return net.UDPAddrFromAddrPort(s.addr) }
func (s *socket) Close() error        { return s.host.close(s) }

func (s *socket) closeLocked() {
	delete(s.host.network.sockets, s.host.network.outside(s.addr))
	s.in.closeLocked()
}
