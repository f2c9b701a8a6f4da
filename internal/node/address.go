package node

import (
	"math"
	"net"
	"net/netip"
	"strconv"
	"strings"

	"github.com/btrlog/btrlog/internal/meta"
)

// This file turns the addresses on which a node listens into those that it tells others.

// publishedPort returns the port at which clients reach a shard. If the advertised port differs
// from the one on which the node listens, something maps the ports, as "docker run -p" does. The
// shards then follow each other outside as they do inside.
func publishedPort(advertise string, listen *net.UDPAddr, shard int, own uint16) uint16 {
	_, text, _ := net.SplitHostPort(advertise) // the registration refuses a malformed one
	first, err := strconv.ParseUint(text, 10, 16)
	isFree := shard > 0 && listen.Port == 0 // nobody can have mapped a port that the kernel chose
	if err != nil || isFree || int(first)+shard > math.MaxUint16 {
		return own
	}
	return uint16(int(first) + shard)
}

// withoutBrackets returns the host in "[fd00::3]". Any other text stays as it is.
func withoutBrackets(host string) string {
	if strings.HasPrefix(host, "[") && strings.HasSuffix(host, "]") {
		return host[1 : len(host)-1]
	}
	return host
}

// whyUseless says why the given peers cannot use a node's address, or returns "". It judges only
// the form, because names may resolve differently on other machines.
func whyUseless(address string, peers []meta.NodeRecord) string {
	host, _, _ := net.SplitHostPort(address) // the node has registered it
	ip, _ := netip.ParseAddr(host)           // a name has none of these properties
	_, notNumber := strconv.ParseUint(host, 10, 64)
	switch {
	case ip.Unmap().IsUnspecified():
		return "it is a wildcard, which names no machine"
	case notNumber == nil:
		return "its host is a number, which may have been meant as the port"
	case ip.IsMulticast():
		return "it is a multicast address"
	case !isOnThisMachine(address):
		return ""
	}

	for _, p := range peers {
		if p.State != meta.Retired && !isOnThisMachine(p.UDP) {
			return "it is a loopback address, but node " + string(p.ID) + " is at " + p.UDP
		}
	}
	return ""
}

func isOnThisMachine(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	ip, _ := netip.ParseAddr(host)
	return host == "localhost" || ip.IsLoopback()
}
