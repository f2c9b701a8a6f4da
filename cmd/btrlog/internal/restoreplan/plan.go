// Package restoreplan chooses the nodes that take the places of lost ones. It asks no node and
// changes nothing; that is the work of 'btrlog cluster restore'.
package restoreplan

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
)

// Planner decides which members of a log are lost, and who takes their places. It never
// changes, so it is safe for concurrent use.
type Planner struct {
	Gone    []string                   // the nodes whose disks the operator has declared lost
	Named   map[string]string          // the replacements that the operator has chosen
	Running map[string]btrlog.NodeInfo // the nodes that answer with their registered disk
}

// IsLost needs both the operator's word and the silence of the member's disk. So a name whose new
// disk an earlier run has adopted is not lost again, and neither is a node that was listed by
// mistake and still runs.
func (p *Planner) IsLost(member btrlog.NodeInfo) bool {
	return slices.Contains(p.Gone, member.Name) && p.Running[member.Name].Incarnation != member.Incarnation
}

// StoppedSince names a node of Gone whose disk an earlier planner has found running, and this one
// has not.
func (p *Planner) StoppedSince(earlier *Planner) string {
	for _, name := range p.Gone {
		if n, ran := earlier.Running[name]; ran && p.IsLost(n) {
			return name
		}
	}
	return ""
}

// Plan returns a log's lost members, and a replacement for each.
func (p *Planner) Plan(log btrlog.LogInfo) (replace map[string]string, gone []string, _ error) {
	replace = map[string]string{}
	taken := map[string]bool{} // the nodes that the log will have
	var unplaced []btrlog.NodeInfo
	for _, member := range log.Nodes {
		if !p.IsLost(member) {
			taken[member.Name] = true
			continue
		}
		gone = append(gone, member.Name)
		next := cmp.Or(p.Named[member.Name], p.Running[member.Name].Name)
		if next == "" {
			unplaced = append(unplaced, member)
			continue
		}
		replace[member.Name] = next
		taken[next] = true
	}
	for _, member := range unplaced {
		next := p.choose(log.ID, member.Zone, taken)
		if next == "" {
			return nil, nil, fmt.Errorf("no running node can replace %s, because the log needs %d different nodes; "+
				"start another", member.Name, len(log.Nodes))
		}
		replace[member.Name] = next
		taken[next] = true
	}
	return replace, gone, nil
}

// choose prefers the given zone, and then a host that the log does not have yet. A hash decides the
// rest, so that the logs spread evenly and a dry run shows the true plan.
func (p *Planner) choose(log btrlog.LogID, zone string, taken map[string]bool) string {
	hosts := map[string]bool{}
	for name := range taken {
		hosts[p.Running[name].Host] = true
	}
	free := slices.DeleteFunc(slices.Collect(maps.Values(p.Running)), func(n btrlog.NodeInfo) bool {
		return taken[n.Name] || n.State != string(meta.Active)
	})
	if len(free) == 0 {
		return ""
	}
	draw := func(n btrlog.NodeInfo) uint64 {
		sum := sha256.Sum256(fmt.Append(nil, n.Name, log))
		return binary.LittleEndian.Uint64(sum[:])
	}
	drawbacks := func(n btrlog.NodeInfo) (weight int) {
		if n.Zone != zone {
			weight += 2
		}
		if hosts[n.Host] {
			weight++
		}
		return weight
	}
	best := slices.MinFunc(free, func(a, b btrlog.NodeInfo) int {
		return cmp.Or(cmp.Compare(drawbacks(a), drawbacks(b)), cmp.Compare(draw(a), draw(b)))
	})
	return best.Name
}
