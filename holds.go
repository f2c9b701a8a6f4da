package btrlog

import (
	"context"
	"time"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Hold keeps a log's records from an LSN on. Retention stops there. A trim or a discard of such a
// record fails with [ErrHeld], and so does a deletion. A log can have 64 holds.
//
// Holds need a cluster at format level 3, and the right to trim. Programs of release 0.2.0 refuse a
// log while it has one, so a log's first hold fails with [ErrInvalid] if a node runs that release.
type Hold struct {
	// Name follows the rules for the names of logs.
	Name string
	// From is the first LSN to keep. Zero leaves a hold where it is, and puts a new one at the
	// oldest record.
	From LSN
	// Expiry, if not zero, lets the hold end if it is not set again for at least this long. Each
	// node measures that on its monotonic clock, anew after a restart, and looks about every half
	// hour.
	Expiry time.Duration
	// StuckAfter, if not zero, raises an alert if the hold keeps records and is not set again for
	// this long.
	StuckAfter time.Duration
	// Log, if not zero, must be the log's ID. That protects a new log of the same name.
	Log LogID
	// Holder is the [Config.Opener] of the last [Client.SetHold], and Renewed its time. Only
	// [LogInfo] has them.
	Holder  string
	Renewed time.Time
}

// BeyondEnd, as [Hold.From], keeps no record. Such a hold only protects its log from deletion.
const BeyondEnd = LSN(protocol.MaxLSN)

// HoldsThrough returns the names of the holds that keep any record up to the given one. No hold
// stops an accepted loss, so tell the owners of these that their records are gone.
func (l LogInfo) HoldsThrough(last LSN) (names []string) {
	for _, h := range l.Holds {
		if h.From <= last {
			names = append(names, h.Name)
		}
	}
	return names
}

func holdsOf(r *meta.LogRecord) (holds []Hold) {
	for _, h := range r.Holds {
		holds = append(holds, Hold{h.Name, LSN(h.From), time.Duration(h.ExpiryMS) * time.Millisecond,
			time.Duration(h.StuckAfterMS) * time.Millisecond, LogID(r.ID), h.Holder, h.Renewed})
	}
	return holds
}

// SetHold adds a hold, or replaces the one of the same name. It fences nobody. It returns
// [ErrTrimmed] if h.From is trimmed already, and can fail like [Client.UpdateLog]. It is safe to
// repeat the call.
func (c *Client) SetHold(ctx context.Context, log string, h Hold) error {
	if h.Expiry < 0 || h.StuckAfter < 0 {
		return public(failure.Invalid("hold", log, "the times of a hold must not be negative"))
	}
	c, err := c.Home(ctx, log)
	if err != nil {
		return err
	}
	ms := func(d time.Duration) int64 { return (d + time.Millisecond - 1).Milliseconds() }
	return public(c.inner.Change(ctx, "hold", log, func(ctx context.Context) (meta.Log, error) {
		if err := c.inner.Catalog.AdmitHold(ctx, log); err != nil {
			return meta.Log{}, err
		}
		return c.inner.Catalog.SetHold(ctx, log, protocol.LogID(h.Log),
			meta.Hold{Name: h.Name, From: protocol.LSN(h.From),
				ExpiryMS: ms(h.Expiry), StuckAfterMS: ms(h.StuckAfter), Holder: c.inner.Config.Opener})
	}))
}

// ReleaseHold removes the hold with the Name and Log of h, if there is one. It can fail like
// [Client.UpdateLog].
func (c *Client) ReleaseHold(ctx context.Context, log string, h Hold) error {
	c, err := c.Home(ctx, log)
	if err != nil {
		return err
	}
	return public(c.inner.Change(ctx, "release", log, func(ctx context.Context) (meta.Log, error) {
		return c.inner.Catalog.ReleaseHolds(ctx, log, protocol.LogID(h.Log),
			func(m meta.Hold) bool { return m.Name == h.Name })
	}))
}

// DeleteHeld is like [Client.Delete], but also deletes a log that has holds, or is read-only. A
// cluster that has deleted the copy of a log can never take another copy of that log.
//
// [Client.DeleteLog] can lift either check alone.
func (c *Client) DeleteHeld(ctx context.Context, name string) error {
	c, err := c.Home(ctx, name)
	if err != nil {
		return err
	}
	return public(c.inner.Delete(ctx, c.deletion(LogInfo{Name: name}, Terms{Despite: DespiteHolds | DespiteRole})))
}
