package placement

import (
	"cmp"
	"hash/fnv"
	"math/bits"
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
)

// If each log drew its nodes independently, every possible ensemble would come to exist. Any two
// nodes would then share a log, so each would have to watch all others, and any two disks that
// fail together would put a log at risk.
//
// So the nodes of each zone form a ring, in which a node owns as many slots as its weight. A log
// draws one point, which is the same fraction of every ring, and one of a few strides. It prefers
// the nodes that it meets on a walk from that point. Each step of the walk is uniform over the
// slots, so nodes still get logs in proportion to their weights. The zones form a ring too.

const (
	// strides is the number of strides. With one, all logs of a node would share a few peers, which
	// would bear the whole load of its failure.
	strides = 3
	// reach is the number of nodes per zone, from the start of a log's walk, among which a
	// replacement is drawn. It spreads the logs of a failed node further than the strides would.
	reach = 8
)

// arc is a node's or a zone's part of a ring.
type arc struct {
	name   string
	place  uint64 // orders the ring; a hash, so that similar names on one host or rack are apart
	weight uint64
}

// ring is sorted by place.
type ring []arc

func (r ring) with(name string, weight int) ring {
	a := arc{name: name, place: hashOf(name), weight: uint64(max(weight, 1))}
	i, found := slices.BinarySearchFunc(r, a, func(x, y arc) int {
		return cmp.Or(cmp.Compare(x.place, y.place), cmp.Compare(x.name, y.name))
	})
	if found {
		r[i].weight += a.weight
		return r
	}
	return slices.Insert(r, i, a)
}

// walk returns the names of all arcs, in the order in which a walk meets them. It begins some steps
// past the point, which is a fraction of the ring. A step is as long as the longest arc, so it
// never ends in the arc where it began.
func (r ring) walk(point, skip, stride uint64) []string {
	var slots, step uint64
	ends := make([]uint64, len(r))
	for i, a := range r {
		slots += a.weight
		step = max(step, a.weight)
		ends[i] = slots
	}
	at, _ := bits.Mul64(point, slots)
	at += skip * step
	met := make([]bool, len(r))
	names := make([]string, 0, len(r))
	for range r {
		i, _ := slices.BinarySearch(ends, at%slots+1)
		for met[i] {
			i = (i + 1) % len(r)
		}
		met[i] = true
		names = append(names, r[i].name)
		at += stride * step
	}
	return names
}

// turn is a node's place in a log's walk.
type turn struct{ inZone, ofZone int }

// turns returns the place of each node that is not Gone. Nodes that are down keep their slots, or
// their two neighbours would get all their logs.
func turns(log protocol.LogID, nodes []Node) map[protocol.NodeID]turn {
	var zones ring
	rings := map[string]ring{}
	seen := make(map[protocol.NodeID]bool, len(nodes)) // a node's former disk may follow it
	for _, n := range nodes {
		if n.Condition == Gone || seen[n.Node] {
			continue
		}
		seen[n.Node] = true
		zones = zones.with(n.Zone, n.Weight)
		rings[n.Zone] = rings[n.Zone].with(string(n.Node), n.Weight)
	}
	if len(zones) == 0 {
		return nil
	}
	point := mix(uint64(log))
	zonePoint := mix(point + 1)
	stride := mix(point+2) % strides
	out := make(map[protocol.NodeID]turn, len(nodes))
	zoneOrder := zones.walk(zonePoint, 0, 1)
	for i, zone := range zones {
		ofZone := slices.Index(zoneOrder, zone.name)
		// The skip differs by zone, or all strides would pick the same first node in each.
		for inZone, name := range rings[zone.name].walk(point, stride*uint64(i), stride+1) {
			out[protocol.NodeID(name)] = turn{inZone: inZone, ofZone: ofZone}
		}
	}
	return out
}

// Beside returns the nodes that are at most width places away from the given one, on a ring of all
// nodes that are not Gone. The relation is mutual.
func Beside(id protocol.NodeID, width int, nodes []Node) (beside []protocol.NodeID) {
	all := ring{}.with(string(id), 1)
	for _, n := range nodes {
		if n.Condition != Gone {
			all = all.with(string(n.Node), 1)
		}
	}
	own := slices.IndexFunc(all, func(a arc) bool { return a.name == string(id) })
	for i, a := range all {
		ahead := (i - own + len(all)) % len(all)
		if ahead != 0 && min(ahead, len(all)-ahead) <= width {
			beside = append(beside, protocol.NodeID(a.name))
		}
	}
	return beside
}

func hashOf(text string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(text)) // a hash cannot fail
	return mix(h.Sum64())
}

// mix scatters the bits of x.
func mix(x uint64) uint64 {
	x ^= x >> 30
	x *= 0xbf58476d1ce4e5b9
	x ^= x >> 27
	x *= 0x94d049bb133111eb
	return x ^ x>>31
}
