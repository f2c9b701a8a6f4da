package cluster

import (
	"context"

	"github.com/btrlog/btrlog"
)

// Follow implements load.Followed.
func (t *Target) Follow(ctx context.Context, got func(error)) error {
	c, err := btrlog.Connect(ctx, t.config)
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = c.Close() }) // a reader has nothing to lose
	info := t.Writer(0).Info()
	r, err := c.OpenReader(ctx, info.Log)
	if err != nil {
		return err
	}
	go func() {
		for _, err := range r.Follow(ctx, info.Next) {
			got(err)
		}
	}()
	return nil
}
