package conn

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// NodeRecords reads the metadata records of all nodes for placement. It logs and skips damaged
// records.
func (c *Conn) NodeRecords(ctx context.Context) ([]meta.NodeRecord, error) {
	return c.readNodeRecords(ctx, true)
}

// maySkipNode reports whether a list of nodes may go on without the record that has failed. A
// refusal or an outage says nothing about that node, and would hide healthy ones.
func maySkipNode(err error, skipDamaged bool) bool {
	if errors.Is(err, failure.ErrDenied) {
		return false
	}
	isDamaged := errors.Is(err, meta.ErrCorrupt) || errors.Is(err, meta.ErrUnreadable)
	return !failure.IsUnavailable(err) || skipDamaged && isDamaged
}

func (c *Conn) readNodeRecords(ctx context.Context, skipDamaged bool) ([]meta.NodeRecord, error) {
	var out []meta.NodeRecord
	for n, err := range c.Catalog.Nodes(ctx) {
		switch {
		case err == nil:
			out = append(out, n.Record)
		case n.Record.ID != "" && ctx.Err() == nil && maySkipNode(err, skipDamaged):
			c.Log.Repeat(slog.LevelWarn, string(n.Record.ID), "btrlog: node record cannot be used",
				"node", string(n.Record.ID), "error", err)
		default:
			return nil, err
		}
	}
	return out, nil
}

// nodeReply is the result of askAll for one node.
type nodeReply struct {
	Msg protocol.Message
	err error
}

// AskAll sends a request to every member concurrently and waits for all results. It skips members
// for which message returns nil.
func (c *Conn) AskAll(ctx context.Context, e protocol.Ensemble, message func(i int) protocol.Request) []nodeReply {
	out := make([]nodeReply, len(e))
	nodes := c.Transport.LocateAll(ctx, e)
	var wg sync.WaitGroup
	for i := range e {
		m := message(i)
		if m == nil {
			continue
		}
		wg.Go(func() { out[i].Msg, out[i].err = c.Transport.Call(ctx, nodes[i], m, AskTimeout) })
	}
	wg.Wait()
	return out
}

// AskTimeout is how long one request waits for a silent node. Callers retry if necessary.
const AskTimeout = 2 * time.Second

// RollCall returns the incarnation with which each node replies, or zero if it does not. It stops
// waiting once enough nodes have replied with the expected incarnation.
func (c *Conn) RollCall(
	ctx context.Context, log protocol.LogID, e protocol.Ensemble, enough int,
) []protocol.Incarnation {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type reply struct {
		member int
		inc    protocol.Incarnation
	}
	replies := make(chan reply, len(e))
	for i, n := range c.Transport.LocateAll(ctx, e) {
		go func() {
			m, _ := c.Transport.Call(ctx, n, &protocol.Read{Log: log}, AskTimeout) // an error is no reply
			if r, ok := m.(*protocol.ReadReply); ok {
				replies <- reply{i, r.Incarnation}
			} else {
				replies <- reply{i, 0}
			}
		}()
	}
	out := make([]protocol.Incarnation, len(e))
	for range e {
		r := <-replies
		if out[r.member] = r.inc; r.inc == e[r.member].Incarnation {
			if enough--; enough == 0 {
				cancel()
			}
		}
	}
	return out
}

// AllNodes implements btrlog.Client.Nodes.
func (c *Conn) AllNodes(ctx context.Context) ([]meta.NodeRecord, error) {
	const op = "list nodes"
	if c.Closed() {
		return nil, failure.Closed(op, "")
	}
	ctx, done := c.CallContext(ctx)
	defer done()
	// Callers such as "cluster finalize" must not overlook a node.
	records, err := c.readNodeRecords(ctx, false)
	return records, c.Finish(op, "", err)
}
