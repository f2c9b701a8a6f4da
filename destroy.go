package btrlog

import (
	"context"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/client/homes"
	"github.com/btrlog/btrlog/internal/client/read"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
)

// Terms says under which conditions a call may destroy records. With the zero value, a log's
// [Role], [Mark] and holds may each refuse the call. They are checked before anybody is fenced, and
// again in the write that makes the destruction final.
type Terms struct {
	// DryRun makes all checks, and changes nothing.
	DryRun bool
	// Despite lifts checks.
	Despite Override
	// OwnHolds names the holds that belong to the caller, and so do not stop it. A trim moves each
	// hold that it passes to the new trim point.
	OwnHolds []string
	// Unchanged makes a deletion fail with [ErrFenced] if the log has been opened or replaced since
	// its LogInfo was read; see [Client.DeleteUnchanged].
	Unchanged bool
	// Reason, if not nil, says whether the caller's reason still holds. It gets the very metadata
	// that the destruction would replace, without the nodes. If it returns an error, the call fails
	// with an [ErrInvalid] that wraps it. It may run several times, and must not block.
	Reason func(LogInfo) error
}

// Override is a set of checks that [Terms] lifts. Each constant lifts one.
type Override uint8

// The overrides. To pass a [Mark], act as its kind with [Client.As].
const (
	// DespiteHolds lets no [Hold] stop the call.
	DespiteHolds = Override(meta.CheckHolds)
	// DespiteRole lets a deletion take a read-only log. A cluster that has deleted the copy of a
	// log can never take another copy of that log.
	DespiteRole = Override(meta.CheckRole)
)

// DeleteLog is like [Client.Delete], but deletes only the log with the Name and the ID of log. If
// another log has that name by now, it returns an [ErrNotFound] that matches [ErrReplaced].
func (c *Client) DeleteLog(ctx context.Context, log LogInfo, t Terms) error {
	ctx = retry.HideCause(ctx)
	if log.ID == 0 {
		return errNoID("delete", log)
	}
	c, err := c.Home(ctx, log.Name)
	if err != nil {
		return err
	}
	return public(c.inner.Delete(ctx, c.deletion(log, t), t.DryRun))
}

// TrimLog is like [Client.Trim], but trims only the log with the Name and the ID of log.
func (c *Client) TrimLog(ctx context.Context, log LogInfo, before LSN, t Terms) error {
	ctx = retry.HideCause(ctx)
	if log.ID == 0 {
		return errNoID("trim", log)
	}
	c, err := c.Home(ctx, log.Name)
	if err != nil {
		return err
	}
	return public(read.Trim(ctx, c.inner.Conn, protocol.LSN(before), c.trimmer(log, t)))
}

// TrimLogPosition is like [Client.TrimPosition], but trims only the log with the Name and the ID of
// log. It returns the LSN below which the records have lower positions.
func (c *Client) TrimLogPosition(ctx context.Context, log LogInfo, before Position, t Terms) (LSN, error) {
	ctx = retry.HideCause(ctx)
	if log.ID == 0 {
		return 0, errNoID("trim", log)
	}
	c, err := c.Home(ctx, log.Name)
	if err != nil {
		return 0, err
	}
	return lsnOf(read.TrimPosition(ctx, c.inner.Conn, protocol.Position(before), c.trimmer(log, t), nil))
}

// DiscardLog is [Client.Discard] with terms. It uses the Name and the ID of log.
func (c *Client) DiscardLog(ctx context.Context, log LogInfo, r LostRange, t Terms) error {
	ctx = retry.HideCause(ctx)
	c, err := c.Home(ctx, log.Name)
	if err != nil {
		return err
	}
	lost := protocol.Lost{From: protocol.LSN(r.From), To: protocol.LSN(r.To), Skipped: r.Skipped}
	return public(c.inner.Discard(ctx, c.destruction(log, t), lost, t.DryRun))
}

// CheckOpen makes the checks with which [Client.OpenWriter] begins, and fences nobody. It is the
// dry run of an open with [AcceptLoss]. What is lost, only the open can find out.
func (c *Client) CheckOpen(ctx context.Context, name string, o WriterOptions) error {
	ctx = retry.HideCause(ctx)
	c, err := c.Home(ctx, name)
	if err != nil {
		return err
	}
	inner := o.inner()
	inner.Kind = c.mark.Kind
	return public(c.inner.CheckOpen(ctx, name, inner))
}

// IsDeleted reports whether the deletion of a log is on record; see [ErrDeleted]. It also knows
// that after the log's name has been reused. It can fail with [ErrUnavailable] or [ErrClosed].
func (c *Client) IsDeleted(ctx context.Context, id LogID) (bool, error) {
	ctx = retry.HideCause(ctx)
	if c.several != nil {
		return false, public(homes.Refuse("check a deletion"))
	}
	deleted, err := c.inner.IsDeleted(ctx, protocol.LogID(id))
	return deleted, public(err)
}

// Remains describes the objects beside a log, such as base backups and checkpoints.
type Remains struct {
	// Objects and Bytes count those that go with the log.
	Objects, Bytes int64
	// Spared has a sentence for each folder that stays although its log is deleted. It leaves out
	// proofs, which always stay.
	Spared []string
}

// Sweep deletes the objects beside a deleted log, except its proofs and the chunks that a fork may
// share. It returns [ErrInvalid] and deletes nothing unless the log's deletion is on record. The
// nodes sweep too, so a caller needs it only to free the space at once. It is safe to repeat.
func (c *Client) Sweep(ctx context.Context, id LogID) (Remains, error) {
	ctx = retry.HideCause(ctx)
	if c.several != nil {
		return Remains{}, public(homes.Refuse("sweep"))
	}
	remains, err := c.inner.Sweep(ctx, protocol.LogID(id), false)
	return Remains(remains), public(err)
}

// ForecastSweep returns what [Client.Sweep] would after the log's deletion. It changes nothing.
func (c *Client) ForecastSweep(ctx context.Context, id LogID) (Remains, error) {
	ctx = retry.HideCause(ctx)
	if c.several != nil {
		return Remains{}, public(homes.Refuse("sweep"))
	}
	remains, err := c.inner.Sweep(ctx, protocol.LogID(id), true)
	return Remains(remains), public(err)
}

func errNoID(op string, log LogInfo) error {
	return public(failure.Invalid(op, log.Name, "the LogInfo has no ID; get it from Client.Info"))
}

func (c *Client) destruction(log LogInfo, t Terms) meta.Destruction {
	d := meta.Destruction{Name: log.Name, ID: protocol.LogID(log.ID), Kind: c.mark.Kind,
		Despite: meta.Checks(t.Despite), OwnHolds: t.OwnHolds}
	if t.Reason == nil {
		return d
	}
	d.Reason = func(rec *meta.LogRecord) error {
		now, _ := logInfo(client.Log{Record: rec}, nil) // it only passes the error on
		if err := t.Reason(now); err != nil {
			return &failure.Error{Kind: failure.ErrInvalid, Err: err}
		}
		return nil
	}
	return d
}

func (c *Client) trimmer(log LogInfo, t Terms) read.Trimmer {
	return read.Trimmer{Destruction: c.destruction(log, t), DryRun: t.DryRun}
}

func (c *Client) deletion(log LogInfo, t Terms) takeover.Deletion {
	d := takeover.Deletion{Destruction: c.destruction(log, t), Unchanged: t.Unchanged}
	if n := len(log.History); n > 0 {
		d.Opened = protocol.Epoch(log.History[n-1].Epoch)
	}
	return d
}

// Hold keeps a log's records from an LSN on. Retention stops there. A trim or a discard of such a
// record fails with [ErrHeld], and so does a deletion. A log can have 64 holds.
//
// Holds need the right to trim.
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
	ctx = retry.HideCause(ctx)
	if h.Expiry < 0 || h.StuckAfter < 0 {
		return public(failure.Invalid("hold", log, "the times of a hold must not be negative"))
	}
	c, err := c.Home(ctx, log)
	if err != nil {
		return err
	}
	ms := func(d time.Duration) int64 { return (d + time.Millisecond - 1).Milliseconds() }
	return public(c.inner.Change(ctx, "hold", log, func(ctx context.Context) (meta.Log, error) {
		return c.inner.Catalog.SetHold(ctx, log, protocol.LogID(h.Log),
			meta.Hold{Name: h.Name, From: protocol.LSN(h.From),
				ExpiryMS: ms(h.Expiry), StuckAfterMS: ms(h.StuckAfter), Holder: c.inner.Config.Opener})
	}))
}

// ReleaseHold removes the hold with the Name and Log of h, if there is one. It can fail like
// [Client.UpdateLog].
func (c *Client) ReleaseHold(ctx context.Context, log string, h Hold) error {
	ctx = retry.HideCause(ctx)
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
	ctx = retry.HideCause(ctx)
	c, err := c.Home(ctx, name)
	if err != nil {
		return err
	}
	d := c.deletion(LogInfo{Name: name}, Terms{Despite: DespiteHolds | DespiteRole})
	return public(c.inner.Delete(ctx, d, false))
}
