package btrlog

import (
	"context"
	"fmt"
	"strings"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// RetireNode permanently removes a node from the cluster. A retired node gets no new logs, is not
// reported as down, and cannot start again under the same name. Retiring cannot be undone, but it
// is safe to repeat the call.
//
// First move all logs off the node (P11), and stop the node. RetireNode does not check whether the
// node is running. It does check that no log uses the node. It then excludes the node from new logs
// and repeats that check. Despite both checks, a concurrent open may add the node to a log. If so,
// that log loses no data, and behaves as if the node were down.
//
// RetireNode returns [ErrInvalid] if the node is not registered or if logs still use it. The error
// names up to ten of those logs. RetireNode returns [ErrUnavailable] if any metadata cannot be read
// or written. [Config.Timeout] applies to each step and to each log that is checked, not to the
// whole call.
func (c *Client) RetireNode(ctx context.Context, name string) error {
	const op = "retire node"
	if c.closed() {
		return closedError(op, "")
	}
	return c.finish(op, "", c.retire(ctx, name))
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
	ctx, done := c.callContext(ctx)
	defer done()
	_, err := c.ensembleOf(ctx, []string{name})
	if err == nil {
		return false, nil
	}
	rec, again := c.catalog.LoadNode(ctx, protocol.NodeID(name))
	if again == nil && rec.Record.State == meta.Retired {
		return true, nil
	}
	return false, err
}

func (c *Client) setNodeState(ctx context.Context, name string, s meta.NodeState) error {
	ctx, done := c.callContext(ctx)
	defer done()
	_, err := c.catalog.SetNodeState(ctx, protocol.NodeID(name), s)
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
			if m.Name != name {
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
	return invalid("", "", "node %q holds logs: %s", name, list)
}
