// Package placement decides which nodes hold a log (paper 3.3). It is pure: every client and node
// reaches the same result from the same input.
//
// # Profiles
//
// A committed record is on Qw of a log's N nodes. Appends go on while Qw nodes are left. No record
// is lost while at most Qw − 1 disks are gone, and the log can be opened while N − Qw + 1 nodes are
// left. The profiles follow from this:
//
//	profile          N/Qw  per zone  appends survive       data survives
//	node             3/2   any       a node                a node
//	zone             3/2   1         a zone                a zone
//	zone+node        6/4   2         a zone                a zone and a node
//	zone+node-cheap  4/4   2         nothing, see Improve  a zone and a node
//
// Every profile needs its nodes on different hosts.
package placement

import (
	"fmt"
	"slices"
	"strings"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Goal is the shape that a log's ensemble should have.
type Goal struct {
	N       int              `json:"n"`
	Qw      int              `json:"qw"`
	Zones   int              `json:"zones"` // the least number of zones; 0 means any
	Survive protocol.Profile `json:"survive,omitempty"`
}

// GoalOf returns the goal that a profile stands for. The result is zero for protocol.NoProfile.
func GoalOf(p protocol.Profile) Goal {
	switch p {
	case protocol.SurviveNode:
		return Goal{3, 2, 0, p}
	case protocol.SurviveZone:
		return Goal{3, 2, 3, p}
	case protocol.SurviveZoneAndNode:
		return Goal{6, 4, 3, p}
	case protocol.SurviveZoneAndNodeCheap:
		return Goal{4, 4, 2, p}
	}
	return Goal{}
}

// Validate returns an error if no cluster could meet the goal.
func (g Goal) Validate() error {
	switch {
	case g.N < 1 || g.N > protocol.MaxEnsemble:
		return fmt.Errorf("N is %d; 1 to %d nodes are allowed", g.N, protocol.MaxEnsemble)
	case g.Qw < 1 || g.Qw > g.N:
		return fmt.Errorf("write quorum is %d of %d nodes", g.Qw, g.N)
	case g.Zones < 0 || g.Zones > g.N:
		return fmt.Errorf("%d nodes cannot span %d zones", g.N, g.Zones)
	case g.Survive != protocol.NoProfile && g != GoalOf(g.Survive):
		return fmt.Errorf("profile %s sets the number of nodes, the write quorum and the zones itself", g.Survive)
	}
	return nil
}

// String describes the goal for people.
func (g Goal) String() string {
	switch {
	case g.Survive != protocol.NoProfile:
		return "profile " + g.Survive.String()
	case g.Zones > 0:
		return fmt.Sprintf("%d/%d in %d zones", g.N, g.Qw, g.Zones)
	}
	return fmt.Sprintf("%d/%d", g.N, g.Qw)
}

// needsZones reports whether the nodes must know their zones. Any nodes are in at least one.
func (g Goal) needsZones() bool { return g.Zones > 1 }

// perZone returns how many nodes one zone may hold.
func (g Goal) perZone() int {
	if g.Survive == protocol.NoProfile || g.Zones == 0 {
		return g.N
	}
	return g.N / g.Zones
}

// shrinks reports whether the log goes on with fewer nodes when one fails.
func (g Goal) shrinks() bool { return g.Survive == protocol.SurviveZoneAndNodeCheap }

// Condition says whether a node can hold logs.
type Condition uint8

const (
	// Up means that the node may take new logs.
	Up Condition = iota
	// Away means that the node keeps its logs but gets no more, for example while it restarts.
	Away
	// Leaving means that the node should hand its logs over, unless that would break a promise.
	Leaving
	// Dead means that any other node is better than this one.
	Dead
	// Gone means that the node will never hold a log again.
	Gone
)

// Node describes a node at its current incarnation.
type Node struct {
	protocol.Member
	// Host names the machine or rack. Nodes with the same Host fail together. Empty means unknown,
	// and such a node counts as a host of its own.
	Host      string
	Weight    int // the node's share of the logs, relative to the others
	Condition Condition
	// Full means that Balance may move logs off the node, but none onto it.
	Full bool
	// Near means that the node is in the writer's zone.
	Near bool
	// Successor, if not empty, is the preferred replacement for this node.
	Successor protocol.NodeID
}

// Check returns an error that says what is missing if the ensemble does not meet the goal. It looks
// up hosts in nodes, and ignores their conditions.
func Check(g Goal, e protocol.Ensemble, qw int, nodes []Node) error {
	if len(e) != g.N || qw != g.Qw {
		return fmt.Errorf("%s needs %d nodes and a write quorum of %d, not %d and %d", g, g.N, g.Qw, len(e), qw)
	}
	zones, hosts := map[string][]string{}, map[string]protocol.NodeID{}
	for _, m := range e {
		if m.Zone == "" && g.needsZones() {
			return fmt.Errorf("%s needs zones, and node %s is in none: start it with --zone", g, m.Node)
		}
		zones[m.Zone] = append(zones[m.Zone], string(m.Node))
		host := find(nodes, m.Node).Host
		if other, shared := hosts[host]; shared && host != "" && g.Survive != protocol.NoProfile {
			return fmt.Errorf("%s needs %d hosts, but nodes %s and %s share the host %s", g, g.N, other, m.Node, host)
		}
		hosts[host] = m.Node
	}
	if len(zones) < g.Zones {
		return fmt.Errorf("%s needs %d zones, the nodes are in %d", g, g.Zones, len(zones))
	}
	for _, m := range e {
		if in := zones[m.Zone]; len(in) > g.perZone() {
			return fmt.Errorf("%s allows %d of its nodes in one zone, but %s are all in zone %s",
				g, g.perZone(), strings.Join(in, " "), m.Zone)
		}
	}
	return nil
}

// find returns the node with the given name. A node that is not listed is Gone.
func find(nodes []Node, id protocol.NodeID) Node {
	if i := slices.IndexFunc(nodes, func(n Node) bool { return n.Node == id }); i >= 0 {
		return nodes[i]
	}
	return Node{Member: protocol.Member{Node: id}, Condition: Gone}
}

// Possible returns an error that says what the cluster lacks if its nodes cannot meet the goal.
// Nodes that are away or dead count, because they may return.
func Possible(g Goal, nodes []Node) error {
	var active []Node
	var names, inactive, zoneless []string
	for _, n := range nodes {
		switch {
		case n.Condition == Leaving:
			inactive = append(inactive, string(n.Node)+" (draining)")
		case n.Condition == Gone:
			inactive = append(inactive, string(n.Node)+" (retired)")
		case n.Zone == "" && g.needsZones():
			zoneless = append(zoneless, string(n.Node))
		default:
			n.Condition = Up
			active, names = append(active, n), append(names, string(n.Node))
		}
	}
	if Check(g, arrange(1, g, g.N, nil, active), g.Qw, active) == nil {
		return nil
	}
	notes := note("not active", inactive, ", ") + note("without a zone", zoneless, " ")
	switch {
	case g.Survive != protocol.NoProfile:
		return fmt.Errorf("%s needs %s, but the cluster has %s%s: start more nodes, each with its --zone, and "+
			"with its own --host-id if they only appear to share a machine", g, g.needs(), supply(active), notes)
	case len(active) < g.N && len(zoneless) > 0:
		return fmt.Errorf("%d nodes with a zone are needed, but only %d of the %d active nodes have one%s: "+
			"start nodes with --zone, or ask for no zones", g.N, len(active), len(active)+len(zoneless), notes)
	case len(active) < g.N:
		return fmt.Errorf("%d nodes are needed, %d are registered and active [%s]%s: start more nodes, "+
			"or ask for fewer replicas", g.N, len(active), strings.Join(names, " "), notes)
	}
	return fmt.Errorf("%d zones are needed, the active nodes are in %d%s: start nodes in more zones",
		g.Zones, len(hostsByZone(active)), notes)
}

func note(label string, list []string, separator string) string {
	if len(list) == 0 {
		return ""
	}
	return "; " + label + ": " + strings.Join(list, separator)
}

// needs describes what a profile asks of a cluster.
func (g Goal) needs() string {
	if g.Zones == 0 {
		return hosts(g.N)
	}
	return fmt.Sprintf("%s in each of %d zones", hosts(g.perZone()), g.Zones)
}

// supply describes what the nodes offer, in the terms of needs.
func supply(nodes []Node) string {
	var parts []string
	for zone, n := range hostsByZone(nodes) {
		if zone == "" {
			parts = append(parts, hosts(n))
		} else {
			parts = append(parts, fmt.Sprintf("%s in zone %s", hosts(n), zone))
		}
	}
	if slices.Sort(parts); len(parts) == 0 {
		return "none"
	}
	return strings.Join(parts, ", ") + note("nodes that share a host with another", sharing(nodes), " ")
}

// hostsByZone counts the hosts of each zone. A host that has nodes in several zones counts once.
func hostsByZone(nodes []Node) map[string]int {
	out, shared := map[string]int{}, sharing(nodes)
	for _, n := range nodes {
		if out[n.Zone] += 0; !slices.Contains(shared, string(n.Node)) {
			out[n.Zone]++
		}
	}
	return out
}

// sharing returns the nodes whose host is that of an earlier node.
func sharing(nodes []Node) (names []string) {
	seen := map[string]bool{}
	for _, n := range nodes {
		if seen[n.Host] && n.Host != "" {
			names = append(names, string(n.Node))
		}
		seen[n.Host] = true
	}
	return names
}

func hosts(n int) string {
	if n == 1 {
		return "1 host"
	}
	return fmt.Sprintf("%d hosts", n)
}
