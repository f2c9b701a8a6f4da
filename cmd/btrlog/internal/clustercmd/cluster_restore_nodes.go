package clustercmd

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/restoreplan"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/node"
)

// newRestorePlanner checks --gone and --node against the nodes that are registered and that answer.
func newRestorePlanner(
	ctx context.Context, c *cli.Connection, client *btrlog.Client, gone []string, named map[string]string,
) (*restoreplan.Planner, error) {
	nodes, err := client.Nodes(ctx)
	if err != nil {
		return nil, err
	}
	for _, name := range gone {
		if !slices.ContainsFunc(nodes, func(n btrlog.NodeInfo) bool { return n.Name == name }) {
			return nil, cli.Usagef("--gone names %q, which is no node; 'btrlog nodes' lists them", name)
		}
	}
	p := &restoreplan.Planner{Gone: gone, Named: named, Running: runningNodes(ctx, c, nodes)}
	for old, next := range named {
		if !slices.Contains(gone, old) {
			return nil, cli.Usagef("--node replaces %s, which is not in --gone", old)
		}
		if _, runs := p.Running[next]; !runs {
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
