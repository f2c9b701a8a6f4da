// Package open connects package takeover to a real cluster. It is its host, with the client's
// sockets, clock and readers, and it checks the client's rights before a takeover begins.
package open

import (
	"context"
	"errors"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
)

// WriteOp names the open of a writer in errors.
const WriteOp = "open writer"

// Client is a connection, together with its takeovers.
type Client struct {
	*conn.Conn
	Takeover *takeover.Client
}

var failedResumptions takeover.FailedResumptions

// NewClient returns a Client on a connection.
func NewClient(c *conn.Conn) *Client {
	t := takeover.New(host{c}, c.Catalog, c.Config.Opener)
	t.Failed = &failedResumptions
	return &Client{Conn: c, Takeover: t}
}

// Options is the inner form of btrlog.WriterOptions, which documents the fields.
type Options struct {
	takeover.Write
	WindowBytes                int
	RetainRecords, RetainBytes int
}

// Admit refuses options that are out of range, and a client that may not use them.
func (c *Client) Admit(ctx context.Context, name string, o *Options) error {
	if err := o.Check(WriteOp, name); err != nil {
		return err
	}
	if o.WindowBytes < 0 || o.RetainRecords < 0 || o.RetainBytes < 0 || o.RetainRecords > protocol.MaxWindow {
		return failure.Invalid(WriteOp, name,
			"negative or too large: window bytes %d, retain %d records (at most %d) and %d bytes",
			o.WindowBytes, o.RetainRecords, protocol.MaxWindow, o.RetainBytes)
	}
	needs := conn.Append
	if o.AcceptLoss != nil {
		needs |= conn.Trim
	}
	return c.RequireUser(ctx, WriteOp, name, needs)
}

// RequireUser precedes the fence of an open that is no move. The nodes let a client that may delete
// acquire an epoch, and one that may append get as far as a loss. They would refuse either, and a
// node's certificate, only when the writer has ended.
func (c *Client) RequireUser(ctx context.Context, op, name string, needs auth.Ops) error {
	if c.IsNode() {
		return &failure.Error{Kind: failure.ErrDenied, Op: op, Log: name,
			Err: errors.New("a node's certificate may not open a log for writing; " +
				"use a client's credentials, from 'btrlog cert issue' or 'btrlog token issue'")}
	}
	return c.Require(ctx, op, name, needs)
}

// Discard implements btrlog.Client.DiscardLog.
func (c *Client) Discard(ctx context.Context, d meta.Destruction, r protocol.Lost, dryRun bool) error {
	const op = takeover.DiscardOp
	if c.Closed() {
		return failure.Closed(op, d.Name)
	}
	ctx, done := c.StepsContext(ctx, op, d.Name)
	defer done()
	if err := c.RequireUser(ctx, op, d.Name, conn.Append|conn.Trim); err != nil {
		return c.Finish(op, d.Name, err)
	}
	if !dryRun {
		defer c.Records.Void(d.Name)
		return c.Finish(op, d.Name, c.Takeover.Discard(ctx, d, r))
	}

	rec, err := c.Takeover.CheckDiscard(ctx, &d, r)
	if err == nil {
		err = c.CheckFence(ctx, op, rec)
	}
	return c.Finish(op, d.Name, err)
}
