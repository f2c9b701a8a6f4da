package protection

import (
	"math/bits"
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
)

// set is a set of members of one ensemble, by index.
type set uint16

const _ = set(1 << protocol.MaxEnsemble) // every member has a bit

func (s set) size() int      { return bits.OnesCount16(uint16(s)) }
func (s set) has(i int) bool { return s&(1<<i) != 0 }

// groups holds disjoint sets of members. The members of one set fail together.
type groups []set

// with returns g with s added. It merges the groups that overlap s.
func (g groups) with(s set) groups {
	g = slices.DeleteFunc(g, func(o set) bool {
		if o&s == 0 {
			return false
		}
		s |= o
		return true
	})
	return append(g, s)
}

// touched counts the groups that have a member in s.
func (g groups) touched(s set) (n int) {
	for _, o := range g {
		if o&s != 0 {
			n++
		}
	}
	return n
}

// spare returns how many groups may fail while need members of s remain, or Gone. The groups are
// disjoint, so the worst failures are those of the largest groups.
func (g groups) spare(s set, need int) int {
	var buffer [protocol.MaxEnsemble]int
	sizes, left := buffer[:0], 0
	for _, o := range g {
		sizes = append(sizes, (o & s).size())
		left += (o & s).size()
	}
	slices.Sort(sizes)
	n := Gone
	for ; left >= max(need, 1); n++ {
		left -= sizes[len(sizes)-1]
		sizes = sizes[:len(sizes)-1]
	}
	return n
}

// spareOfAny returns how many groups may fail while one member remains of any n members of s. Only
// those that count can remain, so the worst choice begins with the others, and then takes the
// largest groups.
func (g groups) spareOfAny(s set, n int, counts set) int {
	var grouped set
	for _, o := range g {
		grouped |= o & s & counts
	}
	n -= (s &^ grouped).size()
	if n <= 0 {
		return 0
	}
	// Failures leave none of the n members if they leave at most this many of all.
	others := grouped.size() - n
	return g.spare(grouped, others+1)
}

// domains holds the failure domains of an ensemble.
type domains struct {
	hosts groups
	// zones leaves out the members without a zone. Zones that share a host count as one.
	zones groups
	named groups // the zones by name alone
}

func domainsOf(members []Member) (d domains) {
	var zoned set
	for i := range members {
		host, zone := set(1<<i), set(0)
		for j := range members {
			if members[i].Host != "" && members[i].Host == members[j].Host {
				host |= 1 << j
			}
			if members[i].Zone != "" && members[i].Zone == members[j].Zone {
				zone |= 1 << j
			}
		}
		if d.hosts = d.hosts.with(host); zone != 0 {
			d.named, zoned = d.named.with(zone), zoned|zone
		}
	}
	d.zones = slices.Clone(d.named)
	for _, h := range d.hosts {
		if h&^zoned == 0 {
			d.zones = d.zones.with(h)
			continue
		}
		// A member without a zone may fail with any zone, and its host fails with it.
		for i := range d.zones {
			d.zones[i] &^= h
		}
	}
	return d
}

// margin returns how many hosts or zones may fail while need members of s remain.
func (d *domains) margin(s set, need int) Margin {
	nodes := d.hosts.spare(s, need)
	if nodes == Gone {
		return Margin{Gone, Gone}
	}
	return Margin{nodes, max(0, d.zones.spare(s, need))}
}

// marginOfAny is the margin of a record that any n members of s may have; see spareOfAny.
func (d *domains) marginOfAny(s set, n int, counts set) Margin {
	return Margin{Nodes: d.hosts.spareOfAny(s, n, counts), Zones: d.zones.spareOfAny(s, n, counts)}
}

// survivesZoneAndNode reports whether a member of s remains after any zone and one more host fail.
func (d *domains) survivesZoneAndNode(s set) bool {
	var zoned set
	for _, z := range d.zones {
		zoned |= z
	}
	return zoned != 0 && !slices.ContainsFunc(d.zones, func(z set) bool { return d.hosts.touched(s&zoned&^z) < 2 })
}

func (d *domains) namedZones(s set) int { return d.named.touched(s) }
