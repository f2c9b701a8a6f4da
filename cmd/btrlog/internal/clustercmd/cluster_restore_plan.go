package clustercmd

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/node"
)

// restorePlanner decides which members of a log are lost, and who takes their places. It never
// changes, so it is safe for concurrent use.
type restorePlanner struct {
	gone    []string
	named   map[string]string          // the pairs of --node
	running map[string]btrlog.NodeInfo // the nodes that answer with their registered disk
}

func newRestorePlanner(
	ctx context.Context, c *cli.Connection, client *btrlog.Client, gone []string, named map[string]string,
) (*restorePlanner, error) {
	nodes, err := client.Nodes(ctx)
	if err != nil {
		return nil, err
	}
	for _, name := range gone {
		if !slices.ContainsFunc(nodes, func(n btrlog.NodeInfo) bool { return n.Name == name }) {
			return nil, cli.Usagef("--gone names %q, which is no node; 'btrlog nodes' lists them", name)
		}
	}
	p := &restorePlanner{gone: gone, named: named, running: runningNodes(ctx, c, nodes)}
	for old, next := range named {
		if !slices.Contains(gone, old) {
			return nil, cli.Usagef("--node replaces %s, which is not in --gone", old)
		}
		if _, runs := p.running[next]; !runs {
			return nil, cli.Hint(fmt.Errorf("node %s does not answer", next), "start it, or name another with --node")
		}
	}
	return p, nil
}

// runningNodes compares the incarnation, because a new node may have the address of a lost one.
func runningNodes(ctx context.Context, c *cli.Connection, nodes []btrlog.NodeInfo) map[string]btrlog.NodeInfo {
	ctx, cancel := context.WithTimeout(ctx, min(c.Timeout, cli.ReplyTimeout))
	defer cancel()
	answers := make([]bool, len(nodes))
	var asking sync.WaitGroup
	for i, n := range nodes {
		asking.Go(func() {
			var id node.Identity
			err := c.GetJSON(ctx, cli.HTTPAddress(n), node.IdentityPath, &id)
			answers[i] = err == nil && id.Incarnation == cli.Incarnation(n.Incarnation)
		})
	}
	asking.Wait()
	running := map[string]btrlog.NodeInfo{}
	for i, n := range nodes {
		if answers[i] {
			running[n.Name] = n
		}
	}
	return running
}

// isLost needs both the operator's word and the silence of the member's disk. So a name whose new
// disk an earlier run has adopted is not lost again, and neither is a node that was listed by
// mistake and still runs.
func (p *restorePlanner) isLost(member btrlog.NodeInfo) bool {
	return slices.Contains(p.gone, member.Name) && p.running[member.Name].Incarnation != member.Incarnation
}

// stoppedSince names a node of --gone whose disk an earlier planner has found running, and this one
// has not.
func (p *restorePlanner) stoppedSince(earlier *restorePlanner) string {
	for _, name := range p.gone {
		if n, ran := earlier.running[name]; ran && p.isLost(n) {
			return name
		}
	}
	return ""
}

// plan returns a log's lost members, and a replacement for each.
func (p *restorePlanner) plan(log btrlog.LogInfo) (replace map[string]string, gone []string, _ error) {
	replace = map[string]string{}
	taken := map[string]bool{} // the nodes that the log will have
	var unplaced []btrlog.NodeInfo
	for _, member := range log.Nodes {
		if !p.isLost(member) {
			taken[member.Name] = true
			continue
		}
		gone = append(gone, member.Name)
		next := cmp.Or(p.named[member.Name], p.running[member.Name].Name)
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
func (p *restorePlanner) choose(log btrlog.LogID, zone string, taken map[string]bool) string {
	hosts := map[string]bool{}
	for name := range taken {
		hosts[p.running[name].Host] = true
	}
	free := slices.DeleteFunc(slices.Collect(maps.Values(p.running)), func(n btrlog.NodeInfo) bool {
		return taken[n.Name] || n.State != string(meta.Active)
	})
	if len(free) == 0 {
		return ""
	}
	draw := func(n btrlog.NodeInfo) uint64 {
		sum := sha256.Sum256(fmt.Append(nil, n.Name, log))
		return binary.LittleEndian.Uint64(sum[:])
	}
	drawbacks := func(n btrlog.NodeInfo) int {
		return cli.OrElse(n.Zone != zone, 2, 0) + cli.OrElse(hosts[n.Host], 1, 0)
	}
	best := slices.MinFunc(free, func(a, b btrlog.NodeInfo) int {
		return cmp.Or(cmp.Compare(drawbacks(a), drawbacks(b)), cmp.Compare(draw(a), draw(b)))
	})
	return best.Name
}
