package client

import (
	"context"
	"fmt"
	"strings"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// RetireNode implements btrlog.Client.RetireNode.
func (c *Client) RetireNode(ctx context.Context, name string) error {
	const op = "retire node"
	if c.Closed() {
		return failure.Closed(op, "")
	}
	return c.Finish(op, "", c.retire(ctx, name))
}

func (c *Client) retire(ctx context.Context, name string) error {
	if retired, err := c.retired(ctx, name); retired || err != nil {
		return err
	}
	if err := c.checkUnused(ctx, name); err != nil {
		return err
	}
	// Exclude the node from new ensembles before checking again. The opposite order would miss a
	// log that was placed between the two steps.
	if err := c.setNodeState(ctx, name, meta.Draining); err != nil {
		return err
	}
	if err := c.checkUnused(ctx, name); err != nil {
		return err
	}
	return c.setNodeState(ctx, name, meta.Retired)
}

// retired reports whether the node is already retired. It fails if the node is not registered.
func (c *Client) retired(ctx context.Context, name string) (bool, error) {
	ctx, done := c.CallContext(ctx)
	defer done()
	_, err := c.EnsembleOf(ctx, []string{name})
	if err == nil {
		return false, nil
	}
	rec, again := c.Catalog.LoadNode(ctx, protocol.NodeID(name))
	if again == nil && rec.Record.State == meta.Retired {
		return true, nil
	}
	return false, err
}

func (c *Client) setNodeState(ctx context.Context, name string, s meta.NodeState) error {
	ctx, done := c.CallContext(ctx)
	defer done()
	_, err := c.Catalog.SetNodeState(ctx, protocol.NodeID(name), s)
	return err
}

// checkUnused returns an error if any log's ensemble includes the node.
func (c *Client) checkUnused(ctx context.Context, name string) error {
	const most = 10
	var logs []string
	n := 0
	for info, err := range c.Logs(ctx, "") {
		if err != nil {
			return err
		}
		for _, m := range info.Nodes {
			if string(m.Node) != name {
				continue
			}
			if n++; n <= most {
				logs = append(logs, info.Name)
			}
		}
	}
	if n == 0 {
		return nil
	}
	list := strings.Join(logs, " ")
	if n > most {
		list += fmt.Sprintf(" and %d more", n-most)
	}
	return failure.Invalid("", "", "node %q holds logs: %s", name, list)
}
