package btrlog

import (
	"context"
	"errors"
	"log/slog"

	"github.com/btrlog/btrlog/internal/meta"
)

// Nodes returns the registered log nodes, sorted by name. It can fail with [ErrUnavailable] or
// [ErrClosed]. The list is never partial: if the metadata record of any node is damaged, the call
// fails with ErrUnavailable.
func (c *Client) Nodes(ctx context.Context) ([]NodeInfo, error) {
	const op = "list nodes"
	if c.closed() {
		return nil, closedError(op, "")
	}
	ctx, done := c.callContext(ctx)
	defer done()
	// Callers such as "cluster finalize" must not overlook a node.
	records, err := c.readNodeRecords(ctx, false)
	if err != nil {
		return nil, c.finish(op, "", err)
	}
	out := make([]NodeInfo, 0, len(records))
	for _, r := range records {
		out = append(out, NodeInfo{
			Name:        string(r.ID),
			Incarnation: uint64(r.Incarnation),
			Zone:        r.Zone,
			UDP:         r.UDP,
			HTTP:        r.HTTP,
			Shards:      r.Shards,
			State:       string(r.State),
			Host:        r.Host,
			Stopped:     r.Stopped,
			Failed:      r.Failed,
		})
	}
	return out, nil
}

// nodeRecords reads the metadata records of all nodes for placement. It logs and skips damaged
// records.
func (c *Client) nodeRecords(ctx context.Context) ([]meta.NodeRecord, error) {
	return c.readNodeRecords(ctx, true)
}

func (c *Client) readNodeRecords(ctx context.Context, skipDamaged bool) ([]meta.NodeRecord, error) {
	var out []meta.NodeRecord
	for n, err := range c.catalog.Nodes(ctx) {
		switch {
		case err == nil:
			out = append(out, n.Record)
		case n.Record.ID != "" && ctx.Err() == nil && !errors.Is(err, ErrDenied) &&
			(!isUnavailable(err) || skipDamaged && errors.Is(err, meta.ErrCorrupt)):
			c.log.Repeat(slog.LevelWarn, string(n.Record.ID), "btrlog: node record cannot be used",
				"node", string(n.Record.ID), "error", err)
		default:
			return nil, err
		}
	}
	return out, nil
}
