package conn

import (
	"context"
	"net"
	"net/netip"
	"slices"
)

// withAddresses returns the nodes, followed by the addresses of each name that stands for several
// machines. Connections to such a name all go to the first machine that accepts them, even if its
// node is starting or frozen. The name stays in the list, because its addresses may change.
func (c *Conn) withAddresses(ctx context.Context, nodes []string) []string {
	ctx, cancel := context.WithTimeout(ctx, AskTimeout)
	defer cancel()
	lookupIP := c.Config.LookupIP
	if lookupIP == nil {
		lookupIP = net.DefaultResolver.LookupNetIP
	}
	all := slices.Clone(nodes)
	for _, node := range nodes {
		host, port, _ := net.SplitHostPort(node) // Config.check has accepted it
		ips, _ := lookupIP(ctx, "ip", host)      // a request to the name reports the failure
		families := map[bool]int{}
		for _, ip := range ips {
			families[is4(ip)]++
		}
		for _, ip := range ips {
			// One address of each family is still one machine.
			address := net.JoinHostPort(ip.Unmap().String(), port)
			if families[is4(ip)] > 1 && ip.Zone() == "" && !slices.Contains(all, address) {
				all = append(all, address)
			}
		}
	}
	return all
}

func is4(ip netip.Addr) bool { return ip.Unmap().Is4() }
