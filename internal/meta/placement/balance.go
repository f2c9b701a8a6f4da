package placement

import (
	"cmp"
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Log is a log as Balance sees it.
type Log struct {
	Goal Goal
	Layout
	Load float64 // what the log adds to each of its nodes, in any unit
}

// tolerance is how far above the mean a node may stay. Every move costs a copy and a short pause,
// so evening out the last few percent is not worth it.
const tolerance = 1.05

// Balance returns the logs with new ensembles that spread the load over the nodes that are up, in
// proportion to their weights. It never changes how many zones a log spans, and never weakens a
// log's promise. The input is not modified.
func Balance(logs []Log, nodes []Node) []Log {
	logs = slices.Clone(logs)
	b := newBalancer(logs, nodes)
	order := make([]int, len(logs))
	for i := range order {
		order[i] = i
	}
	// Large logs go first, because they do the most with one move. Small logs then fill the gaps.
	slices.SortStableFunc(order, func(i, j int) int { return cmp.Compare(logs[j].Load, logs[i].Load) })
	// The first sweep keeps every destination near the mean. Later sweeps take any gain, which is
	// needed if zones or very large logs put the mean out of reach.
	for sweep, moved := 0, true; sweep < 8 && (moved || sweep == 1); sweep++ {
		moved = false
		for _, i := range order {
			for b.improve(&logs[i], sweep == 0) {
				moved = true
			}
		}
	}
	return logs
}

// Loads returns the load of each node that is up, and the highest load per weight over the mean.
func Loads(logs []Log, nodes []Node) (loads map[protocol.NodeID]float64, maxOverMean float64) {
	b := newBalancer(logs, nodes)
	loads, maxOverMean = map[protocol.NodeID]float64{}, 1
	for _, n := range b.up {
		if loads[n.Node] = b.load[n.Incarnation]; b.mean > 0 {
			maxOverMean = max(maxOverMean, b.level(n, 0)/b.mean)
		}
	}
	return loads, maxOverMean
}

type balancer struct {
	nodes, up []Node
	load      map[protocol.Incarnation]float64
	mean      float64 // per unit of weight
}

func newBalancer(logs []Log, nodes []Node) *balancer {
	b := &balancer{nodes: nodes, load: map[protocol.Incarnation]float64{}}
	for _, l := range logs {
		for _, m := range l.Ensemble {
			b.load[m.Incarnation] += l.Load
		}
	}
	total, weight := 0.0, 0
	for _, n := range nodes {
		if n.Condition == Up {
			b.up, total, weight = append(b.up, n), total+b.load[n.Incarnation], weight+max(n.Weight, 1)
		}
	}
	b.mean = total / float64(max(weight, 1))
	return b
}

// level returns a node's load per weight, after adding the given load.
func (b *balancer) level(n Node, add float64) float64 {
	return (b.load[n.Incarnation] + add) / float64(max(n.Weight, 1))
}

// improve makes the best exchange of one of the log's nodes, and reports whether there was one.
func (b *balancer) improve(l *Log, nearMean bool) bool {
	var best protocol.Ensemble
	var bestFrom, bestTo Node
	bestGain := 0.02 * b.mean
	for _, from := range b.up {
		at := l.Ensemble.Index(from.Incarnation)
		if at < 0 || b.level(from, 0) <= b.mean*tolerance {
			continue
		}
		for _, to := range b.up {
			after := b.level(to, l.Load)
			gain := b.level(from, 0) - after
			if to.Full || gain <= bestGain || nearMean && after > b.mean*tolerance {
				continue
			}
			if e := b.exchanged(l, at, to); e != nil {
				best, bestFrom, bestTo, bestGain = e, from, to, gain
			}
		}
	}
	if best == nil {
		return false
	}
	l.Ensemble = best
	b.load[bestFrom.Incarnation] -= l.Load
	b.load[bestTo.Incarnation] += l.Load
	return true
}

// exchanged returns the log's ensemble with one member replaced, or nil if that is not allowed.
func (b *balancer) exchanged(l *Log, at int, to Node) protocol.Ensemble {
	if slices.ContainsFunc(l.Ensemble, func(m protocol.Member) bool { return m.Node == to.Node }) {
		return nil
	}
	e := slices.Clone(l.Ensemble)
	e[at] = to.Member
	slices.SortFunc(e, func(a, b protocol.Member) int { return cmp.Compare(a.Node, b.Node) })
	was, is := b.spread(l.Ensemble), b.spread(e)
	if is.zones != was.zones || is.largestZone != was.largestZone || is.sharedHosts > was.sharedHosts ||
		Check(l.Goal, e, l.Qw, b.nodes) != nil ||
		Crowd(Layout{e, l.Qw}, b.nodes) != nil && Crowd(l.Layout, b.nodes) == nil {
		return nil
	}
	return e
}

type spread struct{ zones, largestZone, sharedHosts int }

func (b *balancer) spread(e protocol.Ensemble) (s spread) {
	var seen []Node
	for _, m := range e {
		n := find(b.nodes, m.Node)
		zone, host := shares(n, seen)
		s.zones, s.largestZone = s.zones+count(zone == 0), max(s.largestZone, zone+1)
		s.sharedHosts, seen = s.sharedHosts+host, append(seen, n)
	}
	return s
}
