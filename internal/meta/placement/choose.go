package placement

import (
	"cmp"
	"math"
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Layout is an ensemble, sorted by node name, with its write quorum.
type Layout struct {
	Ensemble protocol.Ensemble
	Qw       int
}

// Equal reports whether both layouts have the same members and the same quorum.
func (l Layout) Equal(o Layout) bool { return l.Qw == o.Qw && slices.Equal(l.Ensemble, o.Ensemble) }

// Choose picks the nodes of a new log. Nodes get logs in proportion to their weights, and only a
// few ensembles per node occur; see ring.go. Choose fails if the cluster could not meet the goal
// even with all its nodes up.
func Choose(log protocol.LogID, g Goal, nodes []Node) (Layout, error) {
	if err := Possible(g, nodes); err != nil {
		return Layout{}, err
	}
	// Start from the ideal choice, and then work around the nodes that are not up.
	var all []Node
	for _, n := range nodes {
		if n.Condition != Leaving && n.Condition != Gone {
			n.Condition = Up
			all = append(all, n)
		}
	}
	return Improve(log, g, Layout{arrange(log, g, g.N, nil, all), g.Qw}, nodes), nil
}

// ChooseFirst is [Choose] for the first open of an existing log. If it must, it counts the nodes
// without a zone as one more zone. Release 0.1.0 creates logs by that rule, and they must open.
// Check reports that such a layout misses the goal.
func ChooseFirst(log protocol.LogID, g Goal, nodes []Node) (Layout, error) {
	l, err := Choose(log, g, nodes)
	if err == nil || g.Survive != protocol.NoProfile {
		return l, err
	}
	const none = " " // no zone has this name
	nodes = slices.Clone(nodes)
	for i := range nodes {
		nodes[i].Zone = cmp.Or(nodes[i].Zone, none)
	}
	if l, _ = Choose(log, g, nodes); l.Ensemble == nil {
		return l, err // it names the nodes without a zone
	}
	for i, m := range l.Ensemble {
		if m.Zone == none {
			l.Ensemble[i].Zone = ""
		}
	}
	return l, nil
}

// Improve returns the layout that is closest to the goal with the given nodes. It changes as little
// as it can, and returns the current layout if it finds nothing better. The result may still miss
// the goal: while a zone is dark, a second copy in another zone is better than none.
//
// With the cheap profile all nodes must acknowledge, so one dead member stops all appends. Improve
// then drops that member even if it finds no replacement, as long as two nodes are left.
//
// A log that keeps its size never gets a Crowd. Without the dead member, each commit still reaches
// two hosts. With the crowd, it might reach only one.
func Improve(log protocol.LogID, g Goal, current Layout, nodes []Node) Layout {
	next := closest(log, g, current, nodes)
	if len(next.Ensemble) == len(current.Ensemble) && next.Qw == current.Qw &&
		Crowd(next, nodes) != nil && Crowd(current, nodes) == nil {
		return current
	}
	return next
}

func closest(log protocol.LogID, g Goal, current Layout, nodes []Node) Layout {
	e := arrange(log, g, g.N, current.Ensemble, nodes)
	living := slices.DeleteFunc(slices.Clone(e), func(m protocol.Member) bool { return conditionOf(m, nodes) >= Dead })
	switch {
	case g.shrinks() && len(living) >= 2:
		return Layout{living, len(living)}
	case len(current.Ensemble) == g.N && current.Qw == g.Qw, len(living) == g.N:
		return Layout{e, g.Qw}
	}
	// Never resize onto too few nodes. Keep the old size, and still replace what is dead.
	return Layout{arrange(log, g, len(current.Ensemble), current.Ensemble, nodes), current.Qw}
}

// conditionOf returns the condition of a member. A member whose disk was replaced is dead, unless
// nodes still lists its old incarnation.
func conditionOf(m protocol.Member, nodes []Node) Condition {
	for _, n := range nodes {
		if n.Incarnation == m.Incarnation {
			return n.Condition
		}
	}
	return Dead
}

// candidate is a node that arrange may pick.
type candidate struct {
	Node
	member bool    // it holds the log now
	heir   bool    // it is the preferred replacement for a member
	turn   turn    // the lowest is picked first
	score  float64 // among equal turns, the highest is picked first
}

func (c *candidate) compare(o *candidate) int {
	return cmp.Or(cmp.Compare(c.turn.inZone, o.turn.inZone), cmp.Compare(c.turn.ofZone, o.turn.ofZone),
		cmp.Compare(o.score, c.score))
}

// arrange picks up to n nodes, one at a time. It always takes the best remaining candidate. This
// greedy choice is optimal as long as each host lies within one zone.
func arrange(log protocol.LogID, g Goal, n int, current protocol.Ensemble, nodes []Node) protocol.Ensemble {
	left := candidates(log, g, current, nodes)
	var picked []Node
	for len(picked) < n && len(left) > 0 {
		best, bestRank := -1, rank{}
		for i := range left {
			r := g.rank(&left[i], picked, left, n)
			if best < 0 || cmp.Or(slices.Compare(r[:], bestRank[:]), left[i].compare(&left[best])) < 0 {
				best, bestRank = i, r
			}
		}
		c := left[best]
		left = slices.DeleteFunc(left, func(o candidate) bool { return o.Node.Node == c.Node.Node })
		// If all nodes must acknowledge, a node that adds no protection only adds a way to stop.
		if g.shrinks() && !c.member && len(picked) >= 2 && g.breaks(c.Node, picked, n) > 0 {
			continue
		}
		picked = append(picked, c.Node)
	}
	out := make(protocol.Ensemble, len(picked))
	for i, p := range picked {
		out[i] = p.Member
	}
	slices.SortFunc(out, func(a, b protocol.Member) int { return cmp.Compare(a.Node, b.Node) })
	return out
}

// candidates returns the log's members, and the other nodes that may take it.
func candidates(log protocol.LogID, g Goal, current protocol.Ensemble, nodes []Node) (out []candidate) {
	var heirs []protocol.NodeID
	for _, m := range current {
		n := find(nodes, m.Node)
		if n.Incarnation != m.Incarnation {
			n.Member, n.Condition = m, conditionOf(m, nodes)
		}
		out = append(out, candidate{Node: n, member: true})
		if n.Condition >= Leaving {
			heirs = append(heirs, cmp.Or(n.Successor, m.Node)) // by default, the same node with a new disk
		}
	}
	out = slices.Grow(out, len(nodes))
	for _, n := range nodes {
		if n.Condition == Up && current.Index(n.Incarnation) < 0 && (n.Zone != "" || !g.needsZones()) &&
			!waitsForOldDisk(n, current, nodes) {
			out = append(out, candidate{Node: n, heir: slices.Contains(heirs, n.Node)})
		}
	}
	walk := turns(log, nodes)
	for i := range out {
		c := &out[i]
		c.turn = walk[c.Node.Node]
		if len(current) > 0 { // the score decides among the nodes within reach
			c.turn = turn{inZone: max(c.turn.inZone, reach-1)}
			c.score = score(log, c.Node.Node, c.Weight)
		}
	}
	return out
}

// waitsForOldDisk reports whether an earlier incarnation of n still counts as a member.
func waitsForOldDisk(n Node, current protocol.Ensemble, nodes []Node) bool {
	return slices.ContainsFunc(current, func(m protocol.Member) bool {
		return m.Node == n.Node && conditionOf(m, nodes) < Leaving
	})
}

// rank orders candidates. Lower is better, and earlier elements matter more.
type rank [8]int

func (g Goal) rank(c *candidate, picked []Node, left []candidate, n int) rank {
	sameZone, sameHost := shares(c.Node, picked)
	zone, far := sameZone, false // by default, spread over as many zones as possible
	if g.Survive == protocol.SurviveNode || g.shrinks() {
		// These profiles exist to save transfer, so they fill a zone before they use the next.
		zone = -min(g.perZone(), sameZone+room(c.Zone, picked, left))*protocol.MaxEnsemble - sameZone
		far = !c.Near
	}
	return rank{
		count(c.Condition >= Dead), g.breaks(c.Node, picked, n), count(c.Condition == Leaving),
		count(!c.member), count(!c.heir), zone, count(far), sameHost,
	}
}

// breaks measures how far adding c to the picked nodes would break the goal, for an ensemble of n.
func (g Goal) breaks(c Node, picked []Node, n int) (harm int) {
	sameZone, sameHost := shares(c, picked)
	if g.Survive != protocol.NoProfile {
		harm = 2 * (sameHost*protocol.MaxEnsemble + max(0, sameZone+1-g.perZone()))
	} else if sameZone > 0 && g.Zones-zonesOf(picked) >= n-len(picked) {
		harm = 2 // the remaining places are needed for other zones
	} else {
		harm = count(isCrowd(sameHost+1, g.Qw))
	}
	return harm + 2*count(c.Zone == "" && g.needsZones())
}

func zonesOf(nodes []Node) (zones int) {
	for i, n := range nodes {
		sameZone, _ := shares(n, nodes[:i])
		zones += count(sameZone == 0)
	}
	return zones
}

// shares counts the picked nodes that are in c's zone, and those on c's host.
func shares(c Node, picked []Node) (zone, host int) {
	for _, p := range picked {
		zone += count(p.Zone == c.Zone)
		host += count(p.Host == c.Host && c.Host != "")
	}
	return zone, host
}

// room counts the unused hosts of a zone that have a usable candidate.
func room(zone string, picked []Node, left []candidate) (n int) {
	used := slices.Clone(picked)
	for _, c := range left {
		if c.Zone != zone || c.Condition >= Leaving || n == protocol.MaxEnsemble {
			continue
		}
		if _, sameHost := shares(c.Node, used); sameHost == 0 {
			used, n = append(used, c.Node), n+1
		}
	}
	return n
}

func count(b bool) int {
	if b {
		return 1
	}
	return 0
}

// score returns a node's weighted rendezvous hash for a log.
func score(id protocol.LogID, node protocol.NodeID, weight int) float64 {
	x := mix(uint64(id) ^ hashOf(string(node)))
	u := (float64(x>>11) + 0.5) / (1 << 53)
	return math.Log(u) / float64(max(weight, 1))
}
