package placement

import "github.com/btrlog/btrlog/internal/protocol"

// Crowd returns members of one host that make a write quorum by themselves, or nil. The loss of
// that host would lose committed records, although the log has several copies.
func Crowd(l Layout, nodes []Node) []protocol.NodeID {
	return CrowdOf(l, func(id protocol.NodeID) string { return find(nodes, id).Host })
}

// CrowdOf is like Crowd, with a function that returns a node's host.
func CrowdOf(l Layout, hostOf func(protocol.NodeID) string) []protocol.NodeID {
	for i, first := range l.Ensemble {
		host := hostOf(first.Node)
		if host == "" {
			continue
		}
		var together []protocol.NodeID
		for _, m := range l.Ensemble[i:] {
			if hostOf(m.Node) == host {
				together = append(together, m.Node)
			}
		}
		if isCrowd(len(together), l.Qw) {
			return together
		}
	}
	return nil
}

func isCrowd(onOneHost, qw int) bool { return onOneHost >= max(2, qw) }
