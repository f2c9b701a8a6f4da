//go:build (amd64 || arm64) && !btrlog_portable

package ring

import (
	"net/netip"
	"syscall"

	"golang.org/x/sys/unix"
)

// PathMTU returns the kernel's current estimate of the path MTU to addr. It connects a temporary
// datagram socket, which sends nothing.
func PathMTU(addr netip.AddrPort) int {
	family, level, opt := syscall.AF_INET6, syscall.IPPROTO_IPV6, unix.IPV6_MTU
	var sa syscall.Sockaddr = &syscall.SockaddrInet6{Port: int(addr.Port()), Addr: addr.Addr().As16()}
	if addr.Addr().Is4() {
		family, level, opt = syscall.AF_INET, syscall.IPPROTO_IP, unix.IP_MTU
		sa = &syscall.SockaddrInet4{Port: int(addr.Port()), Addr: addr.Addr().As4()}
	}
	fd, err := syscall.Socket(family, syscall.SOCK_DGRAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return defaultMTU
	}
	defer syscall.Close(fd)
	if syscall.Connect(fd, sa) != nil {
		return defaultMTU
	}
	mtu, err := syscall.GetsockoptInt(fd, level, opt)
	if err != nil || mtu < 576 {
		return defaultMTU
	}
	return mtu
}
