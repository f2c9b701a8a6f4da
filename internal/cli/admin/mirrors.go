package admin

import (
	"context"

	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/node/report"
)

// askMirrors returns the mirrors that write to the cluster, as the first node that knows of such
// things sees them. It needs rep.Nodes.
func (rep *Report) askMirrors(ctx context.Context, c *cli.Connection) []health.Mirror {
	ctx, cancel := context.WithTimeout(ctx, min(c.Timeout, cli.ReplyTimeout))
	defer cancel()
	// A node without the object store knows only old reports, if any, so it is asked last.
	var nodes, cutOff []*NodeReport
	for _, n := range rep.Nodes {
		switch {
		case n.status == nil:
		case n.status.Store.Fault == "":
			nodes = append(nodes, n)
		default:
			cutOff = append(cutOff, n)
		}
	}
	for _, n := range append(nodes, cutOff...) {
		var mirrors []health.Mirror
		if c.GetJSON(ctx, n.Address, report.MirrorsPath, &mirrors) == nil {
			return mirrors
		}
	}
	return nil
}
