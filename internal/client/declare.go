package client

import (
	"context"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// CheckDeclare implements btrlog.Client.CheckDeclare.
func (c *Client) CheckDeclare(ctx context.Context, name string, d meta.Declaration) error {
	const op = "declare"
	if err := d.Check(name); err != nil {
		return failure.Invalid(op, name, "%v", err)
	}
	if !d.NamesLogs() {
		return nil
	}
	return c.Change(ctx, op, name, func(ctx context.Context) (meta.Log, error) {
		return meta.Log{}, c.Catalog.RequireDeclarations(ctx)
	})
}

// NameOf implements btrlog.Client.NameOf.
func (c *Client) NameOf(ctx context.Context, id protocol.LogID) (name string, _ error) {
	err := c.Change(ctx, "look up", "", func(ctx context.Context) (_ meta.Log, err error) {
		name, err = c.Catalog.NameOf(ctx, id)
		return meta.Log{}, err
	})
	return name, err
}

// Belongings implements btrlog.Client.Belongings.
func (c *Client) Belongings(ctx context.Context, log *meta.LogRecord) (b meta.Belongings, _ error) {
	err := c.Change(ctx, "find what belongs to", log.Name, func(ctx context.Context) (_ meta.Log, err error) {
		b, err = c.Catalog.BelongingsOf(ctx, log)
		return meta.Log{}, err
	})
	return b, err
}
