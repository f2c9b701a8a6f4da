package group

import "github.com/btrlog/btrlog/internal/tenancy"

// shardBytes and tenantBytes are where a shard's groups stop growing: all, and one tenant's.
const shardBytes, tenantBytes = 256 << 20, 32 << 20

// full reports whether a group's tenant or shard has used so many times its room.
func (s *Shard) full(name string, times int) bool {
	tenant := tenancy.TenantOf(name)
	return s.bytes > times*shardBytes || tenant != "" && s.byTenant[tenant] > times*tenantBytes
}

// grow charges memory to the shard and the tenant, or with a negative number gives it back.
func (g *group) grow(bytes int) { g.shard.charge(g.name, bytes) }

func (s *Shard) charge(group string, bytes int) {
	tenant := tenancy.TenantOf(group)
	s.bytes += bytes
	if s.byTenant[tenant] += bytes; s.byTenant[tenant] == 0 {
		delete(s.byTenant, tenant)
	}
}

// recount estimates the group's memory anew, without its offsets, and charges the difference.
func (g *group) recount() {
	bytes := 1000 + len(g.name) + 300*len(g.invited)
	for _, m := range g.Members {
		bytes += m.bytes() + len(m.Assignment)
	}
	for _, m := range g.consumers {
		bytes += m.bytes()
	}
	g.grow(bytes - g.counted)
	g.counted = bytes
}

func (g *group) sizeOf(o Offset) int { return 300 + len(g.name) + len(o.Metadata) }

// growth returns what an offset would add.
func (g *group) growth(p Partition, o Offset) int {
	if old, had := g.offsets[p]; had {
		return g.sizeOf(o) - g.sizeOf(old)
	}
	return g.sizeOf(o)
}

// hasRoom lets offsets move in a full shard, as long as they need no more room.
func (s *Shard) hasRoom(name string, offsets map[Partition]Offset) bool {
	g := s.groups[name]
	for p, o := range offsets {
		if s.full(name, 1) && (g == nil || g.growth(p, o) > 0) {
			return false
		}
	}
	return true
}

func (g *group) setOffset(p Partition, o Offset) {
	g.grow(g.growth(p, o))
	g.offsets[p] = o
}
