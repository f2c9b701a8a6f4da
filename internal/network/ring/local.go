package ring

import (
	"net"
	"net/netip"
)

// canReach reports whether a datagram to an address can leave from the local address a. The kernel
// would refuse the other pairs.
func (a Addr) canReach(to Addr) bool {
	from := netip.AddrFrom16(a.ip).Unmap()
	isSet := a.ip != [16]byte{}
	leavesLoopback := from.IsLoopback() && !netip.AddrFrom16(to.ip).Unmap().IsLoopback()
	// Every interface has the same link-local prefix in IPv6, so only a scope can choose one.
	lacksScope := !a.Is4() && from.IsLinkLocalUnicast() && to.scope == 0
	return isSet && a.Is4() == to.Is4() && !leavesLoopback && !lacksScope
}

// InterfaceMTU returns the MTU of the interface that has a local address. A wildcard address may
// use any interface that is up, so the smallest counts. The result is zero if there is none.
func InterfaceMTU(local netip.Addr) (mtu int) {
	interfaces, _ := net.Interfaces() // none, if a sandbox hides them
	for _, i := range interfaces {
		if i.Flags&net.FlagUp == 0 || mtu != 0 && i.MTU >= mtu {
			continue
		}
		addrs, _ := i.Addrs()
		for _, a := range addrs {
			if n, ok := a.(*net.IPNet); ok && (local.IsUnspecified() || n.IP.Equal(local.AsSlice())) {
				mtu = i.MTU
			}
		}
	}
	return mtu
}
