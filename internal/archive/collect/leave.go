package collect

import (
	"context"
	"errors"
	"slices"

	"github.com/btrlog/btrlog/internal/meta"
)

// Review reads a log's metadata, and calls Config.Leave if the log has moved to other nodes (P17).
// Only l.ID is required; l.Name saves a request. A log that is deleted or does not exist is left to
// Round. Review is safe for concurrent use.
func (c *Collector) Review(ctx context.Context, l Known) error {
	ctx, cancel := c.cfg.Bound(ctx)
	defer cancel()
	log, err := c.load(ctx, l)
	switch {
	case errors.Is(err, meta.ErrDeleted) || errors.Is(err, meta.ErrNotFound):
		return nil
	case err != nil:
		return err
	}
	return c.leave(ctx, l, &log.Record)
}

// load reads a log's metadata, by name if possible. That takes one request instead of two.
func (c *Collector) load(ctx context.Context, l Known) (meta.Log, error) {
	if l.Name != "" && !l.Deleted {
		log, err := c.cfg.Catalog.Load(ctx, l.Name)
		if !errors.Is(err, meta.ErrNotFound) && (err != nil || log.Record.ID == l.ID) {
			return log, err
		}
	}
	return c.cfg.Catalog.LoadByID(ctx, l.ID)
}

// leave tells the shard about an installed ensemble that does not include this node. The shard
// decides whether it is safe to drop the log's records.
func (c *Collector) leave(ctx context.Context, l Known, rec *meta.LogRecord) error {
	if l.Left || rec.History.Last().Epoch == l.Activated && slices.Contains(l.Peers, c.cfg.Incarnation) {
		return nil
	}
	r, err := c.cfg.Catalog.RecordedOf(ctx, rec)
	switch {
	case err != nil || r.Installed == nil:
	case !slices.Contains(r.Installed.Settings.Peers, c.cfg.Incarnation):
		c.cfg.Leave(l, r.Installed)
	case c.cfg.Missed != nil:
		c.cfg.Missed(l, &r)
	}
	return err
}
