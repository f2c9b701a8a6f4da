package collect

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
)

// expireHolds removes the holds that this process has seen unrenewed for their whole expiry, and
// updates log. No wall clock takes part, so a jump or a restart can only make a hold last longer.
func (v *visit) expireHolds(ctx context.Context, log *meta.Log) error {
	a, rec := v.agenda, &log.Record
	before := a.holds
	now := v.cfg.Elapsed()
	a.holds = nil
	a.holdsEnd = 0
	if len(rec.Holds) == 0 {
		return nil
	}
	expired := func(h meta.Hold) bool {
		since, seen := before[h.Stamp]
		return seen && h.ExpiryMS > 0 && (now-since).Milliseconds() >= h.ExpiryMS
	}
	a.holds = map[string]time.Duration{}
	for _, h := range rec.Holds {
		since, seen := before[h.Stamp]
		if !seen {
			since = now
		}
		a.holds[h.Stamp] = since
		end := since + time.Duration(h.ExpiryMS)*time.Millisecond
		if h.ExpiryMS > 0 && !expired(h) {
			a.holdsEnd = min(cmp.Or(a.holdsEnd, end), end)
		}
	}
	if !slices.ContainsFunc(rec.Holds, expired) {
		return nil
	}
	released, err := v.cfg.Catalog.ReleaseHolds(ctx, rec.Name, rec.ID, expired)
	if err == nil {
		*log = released
	}
	return err
}
