package btrlog

import (
	"context"

	"github.com/btrlog/btrlog/internal/client/homes"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Activity is one node's report of the logs that were used.
type Activity struct {
	// Logs names the logs that the node has seen opened or appended to, as far as the client may
	// read them. The appends may not be committed yet.
	Logs []string
	// Opened names those of them that may have been opened.
	Opened []string
	// Cursor is for the next call.
	Cursor string
	// Complete is false if the node cannot tell what has happened since the given cursor. That is
	// so for an empty cursor, after the node's restart, and after 65,536 further entries.
	Complete bool
}

// Activity returns the logs that one node has seen used since the call that returned the cursor.
// With it, a program can follow any number of logs and ask nothing about the idle ones. Every
// commit shows at a write quorum of its log's nodes, and a read that follows those reports finds
// it. Changes of the metadata alone, such as trims, do not show.
//
// A call sends one request to the node, and does not retry. The node must run release 0.4.0 or
// later. It can fail with [ErrUnavailable] or [ErrClosed].
func (c *Client) Activity(ctx context.Context, node, cursor string) (Activity, error) {
	if c.several != nil {
		return Activity{}, public(homes.Refuse("query activity"))
	}
	ctx, done := c.inner.CallContext(ctx)
	defer done()
	a, err := c.inner.Transport.AskActivity(ctx, protocol.NodeID(node), cursor)
	if err != nil {
		return Activity{}, public(c.inner.Finish("query activity", "", err))
	}
	return Activity{Logs: a.Logs, Opened: a.Opened, Cursor: a.Cursor, Complete: a.Complete}, nil
}
