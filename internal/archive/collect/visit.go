package collect

import (
	"context"
	"errors"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// visit is the work on one log in one round. Visits of different logs may run at once.
type visit struct {
	*Collector
	Known
	agenda *agenda
}

// run collects the log. Its name and the flag Deleted are only hints, so nothing is deleted unless
// the metadata confirms it.
func (v *visit) run(ctx context.Context) error {
	ctx, cancel := v.cfg.Bound(ctx)
	defer cancel()
	if v.Blank {
		return v.forget(ctx)
	}
	log, err := v.load(ctx, v.Known)
	switch {
	case errors.Is(err, meta.ErrDeleted):
		return v.collectDeleted(ctx)
	case errors.Is(err, meta.ErrNotFound):
		v.agenda.expiring = false
		v.agenda.thorough = false
		v.agenda.holdsEnd = 0
		return nil // its creation may be in progress
	case err != nil:
		return err
	}
	if err := v.leave(ctx, v.Known, &log.Record); err != nil || v.Left {
		return err
	}
	if age := log.Record.Settings().FlushAgeMS; age != v.FlushAgeMS && !v.Deleted {
		v.cfg.FlushAge(v.Known, age)
	}
	if err := v.expireHolds(ctx, &log); err != nil {
		return err
	}
	if err := v.expire(ctx, &log); err != nil {
		return err
	}
	v.agenda.version = meta.VersionOf(log.ETag)
	return v.collectTrimmed(ctx)
}

// forget makes a shard drop the state of a log that does not exist. Otherwise a bogus open or a
// failed log creation would occupy space forever. The promise is at least one round old at this
// point.
func (v *visit) forget(ctx context.Context) error {
	log, err := v.cfg.Catalog.LoadByID(ctx, v.ID)
	switch {
	case err == nil:
		return v.leave(ctx, v.Known, &log.Record)
	case errors.Is(err, meta.ErrDeleted):
		return v.collectDeleted(ctx)
	case !errors.Is(err, meta.ErrNotFound):
		return err
	}
	v.drop()
	return nil
}

func (v *visit) drop() {
	v.forgotten.Add(1)
	v.cfg.Forget(v.Known)
}

// collectDeleted deletes all objects of a deleted log. Those that a stalled flusher recreates later
// are collected as orphans.
func (v *visit) collectDeleted(ctx context.Context) error {
	if !v.Deleted {
		v.cfg.Deleted(v.Known)
	}
	v.learned(v.ID, all)
	if v.agenda.collected != all {
		if _, err := v.deleteBelow(ctx, v.ID, all, time.Time{}); err != nil {
			return err
		}
		if err := v.sweepFolders(ctx); err != nil {
			return err
		}
		v.agenda.collected = all
	}
	if v.Deleted {
		v.drop()
	}
	return nil
}

// expire raises the trim point as far as retention allows, and updates the record. It lists the
// log's objects only if something has happened that could allow more than at the last visit.
func (v *visit) expire(ctx context.Context, log *meta.Log) error {
	a, rec := v.agenda, &log.Record
	changed := rec.Retention() != a.retention || rec.HeldFrom() > a.held
	a.expiring = (a.expiring || changed) && rec.Retention() != (meta.Retention{})
	a.retention = rec.Retention()
	a.held = rec.HeldFrom()
	a.trim = rec.TrimBefore
	if !changed && a.retention.Bytes == 0 && !v.hasAged(a, &v.Known, v.cfg.Elapsed()) {
		a.expiring = false // another node has been quicker
	}
	if !a.expiring {
		return nil
	}
	aged := v.aged(v.ID, 0, a.retention.Age, v.cfg.Elapsed())
	want, err := v.retention(rec)
	if err != nil {
		return err
	}
	point, err := v.cfg.Archive.Expired(ctx, v.ID, rec.TrimBefore, want)
	if err != nil {
		return err
	}
	if point = min(point, a.held); point > rec.TrimBefore {
		if protocol.Mutated(v.cfg.Rules.DeleteFirst) {
			if _, err := v.deleteBelow(ctx, v.ID, point, time.Time{}); err != nil {
				return err
			}
		}
		// Record the trim point before deleting. Otherwise a reader could report trimmed records as
		// lost.
		moved, err := v.trim(ctx, rec, point)
		if errors.Is(err, errSettingsChanged) {
			return nil // the log is still expiring, so the next turn applies the new settings
		}
		if err != nil {
			return err
		}
		v.expired.Add(1)
		*log = moved
		a.trim = moved.Record.TrimBefore
	}
	a.expiring = false
	a.triedAt = v.cfg.Elapsed()
	a.tried = aged
	return nil
}

// retention returns which records the log's settings allow to be deleted now.
func (v *visit) retention(rec *meta.LogRecord) (archive.Retention, error) {
	r := rec.Retention()
	want := archive.Retention{Bytes: r.Bytes, Lost: rec.LostRanges()}
	if r.Age <= 0 {
		return want, nil
	}
	if v.clockErr != nil || v.clock.IsZero() {
		return want, v.clockErr
	}
	want.Now = v.clock
	want.Before = v.clock.Add(-r.Age)
	want.Aged = func(archived protocol.LSN) protocol.LSN {
		if protocol.Mutated(v.cfg.Rules.TrustWallClocks) {
			return archived
		}
		return v.aged(rec.ID, archived, r.Age, v.cfg.Elapsed())
	}
	return want, nil
}

// collectTrimmed deletes the objects below the trim point. A thorough pass also finds duplicates
// and recreated objects.
func (v *visit) collectTrimmed(ctx context.Context) error {
	a := v.agenda
	v.learned(v.ID, a.trim)
	v.spent(v.ID, a.trim)
	if protocol.Mutated(v.cfg.Rules.NeverAgain) {
		a.thorough = false
	}
	if !a.thorough && (a.collected >= a.trim || a.trim <= 1) {
		return nil
	}
	var old time.Time
	if a.thorough {
		if v.clockErr != nil {
			return v.clockErr
		}
		old = v.clock.Add(-v.cfg.Settled)
	}
	later, err := v.deleteBelow(ctx, v.ID, a.trim, old)
	if err != nil {
		return err
	}
	a.collected = a.trim
	if a.thorough && !later {
		a.searched = a.extent()
	}
	a.thorough = later
	return nil
}

// deleteBelow deletes the archived objects that a log no longer needs (see archive.Trim).
func (c *Collector) deleteBelow(
	ctx context.Context, id protocol.LogID, below protocol.LSN, old time.Time,
) (later bool, err error) {
	deleted, later, err := c.cfg.Archive.Trim(ctx, id, below, old)
	c.deleted.Add(uint64(deleted))
	return later, err
}

var errSettingsChanged = errors.New("the log's retention has changed")

// trim moves a log's trim point. In a log with positions, it saves the last trimmed position.
func (v *visit) trim(ctx context.Context, rec *meta.LogRecord, point protocol.LSN) (meta.Log, error) {
	var mark protocol.Mark
	if x := rec.LostRanges().Surviving(point - 1); rec.Options.Positions && x >= rec.TrimBefore {
		last, err := v.cfg.Archive.Reader(rec.ID).Read(ctx, x, archive.Watermark{}, nil)
		switch {
		case err == nil:
			mark.LSN = point - 1
			mark.Position, _ = protocol.SplitPosition(last.Data)
		case !archive.Lost(err): // damage must not stop retention forever
			return meta.Log{}, err
		}
	}

	// Listing the archive may have taken minutes. Whoever has set the limit was allowed to trim, so
	// retention acts as the log's owner.
	return v.cfg.Catalog.TrimAsDecided(ctx, meta.Destruction{
		Name:    rec.Name,
		ID:      rec.ID,
		Kind:    rec.Mark.Kind,
		Through: point - 1,
		Reason: func(now *meta.LogRecord) error {
			if now.Retention() != rec.Retention() || now.Mark.Kind != rec.Mark.Kind {
				return errSettingsChanged
			}
			return nil
		},
	}, mark)
}
