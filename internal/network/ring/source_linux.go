package ring

import (
	"os"
	"syscall"
	"unsafe"
)

// A socket on a wildcard address learns each datagram's destination from a control message, and
// names the source of a reply in the same kind of message. An IPv6 socket uses the IPv6 form for
// IPv4 peers too, with mapped addresses.

// control holds one control message. Its layout is the kernel's, because the size of a Cmsghdr is a
// multiple of the alignment of control messages.
type control struct {
	header syscall.Cmsghdr
	data   [24]byte // in_pktinfo or in6_pktinfo, and padding
}

func (c *control) bytes() []byte { return unsafe.Slice((*byte)(unsafe.Pointer(c)), unsafe.Sizeof(*c)) }

// reportDestinations makes the kernel add a control message to each received datagram.
func reportDestinations(fd uintptr, v6 bool) error {
	level := syscall.IPPROTO_IP
	option := syscall.IP_PKTINFO
	if v6 {
		level = syscall.IPPROTO_IPV6
		option = syscall.IPV6_RECVPKTINFO
	}
	return os.NewSyscallError("setsockopt", syscall.SetsockoptInt(int(fd), level, option, 1))
}

// destination returns the address in a received message of n bytes, or the zero Addr.
func (c *control) destination(n int) (a Addr) {
	switch h := &c.header; {
	case n < syscall.CmsgLen(syscall.SizeofInet4Pktinfo):
	case h.Level == syscall.IPPROTO_IP && h.Type == syscall.IP_PKTINFO:
		copy(a.ip[:], mapped[:])
		copy(a.ip[12:], (*syscall.Inet4Pktinfo)(unsafe.Pointer(&c.data)).Spec_dst[:])
	case h.Level == syscall.IPPROTO_IPV6 && h.Type == syscall.IPV6_PKTINFO:
		a.ip = (*syscall.Inet6Pktinfo)(unsafe.Pointer(&c.data)).Addr
	}
	return a
}

// setSource returns a message that makes a datagram leave from an address. It names no interface,
// so the routing table still chooses one.
func (c *control) setSource(from Addr, v6 bool) []byte {
	*c = control{}
	size := syscall.SizeofInet4Pktinfo
	if v6 {
		c.header.Level = syscall.IPPROTO_IPV6
		c.header.Type = syscall.IPV6_PKTINFO
		size = syscall.SizeofInet6Pktinfo
		(*syscall.Inet6Pktinfo)(unsafe.Pointer(&c.data)).Addr = from.ip
	} else {
		c.header.Level = syscall.IPPROTO_IP
		c.header.Type = syscall.IP_PKTINFO
		(*syscall.Inet4Pktinfo)(unsafe.Pointer(&c.data)).Spec_dst = [4]byte(from.ip[12:])
	}
	c.header.SetLen(syscall.CmsgLen(size))
	return c.bytes()[:syscall.CmsgSpace(size)]
}
