package collect

import (
	"context"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
)

// expireHolds removes the holds that this process has seen unrenewed for their whole expiry, and
// updates rec. No wall clock takes part, so a jump or a restart can only make a hold last longer.
func (c *Collector) expireHolds(ctx context.Context, rec *meta.LogRecord) error {
	before := c.holds[rec.ID]
	now := c.cfg.Elapsed()
	delete(c.holds, rec.ID)
	if len(rec.Holds) == 0 {
		return nil
	}
	c.holds[rec.ID] = map[string]time.Duration{}
	for _, h := range rec.Holds {
		since, seen := before[h.Stamp]
		if !seen {
			since = now
		}
		c.holds[rec.ID][h.Stamp] = since
	}
	expired := func(h meta.Hold) bool {
		since, seen := before[h.Stamp]
		return seen && h.ExpiryMS > 0 && (now-since).Milliseconds() >= h.ExpiryMS
	}
	if !slices.ContainsFunc(rec.Holds, expired) {
		return nil
	}
	log, err := c.cfg.Catalog.ReleaseHolds(ctx, rec.Name, rec.ID, expired)
	if err == nil {
		*rec = log.Record
	}
	return err
}
