package mirror

import (
	"context"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Reports and notes are stored with the times of their bucket's clock. This file converts them on
// their way in and out, so the rest of the package knows only this process's clock (MR22).

const (
	// clockLasts is how long a reading of a store's clock is carried on by the monotonic clock.
	clockLasts = time.Minute
	// clockPause is the time after a failed reading in which no other is tried.
	clockPause = 2 * time.Second
)

// storeClock is what a side knows of its bucket's clock.
type storeClock struct {
	turn    slots // guards the rest, across requests
	last    meta.StoreClock
	err     error // of the last attempt
	triedAt time.Time
}

// readClock returns an error only if the side has never told its time. It keeps an old reading
// while no node answers, because that is still better than this host's date.
func (c *side) readClock(ctx context.Context) (meta.StoreClock, error) {
	clock := &c.clock
	if err := clock.turn.take(ctx); err != nil {
		return meta.StoreClock{}, err
	}
	defer clock.turn.give()

	if time.Since(clock.last.At) > clockLasts && time.Since(clock.triedAt) > clockPause {
		earliest, latest, err := c.client.StoreTime(ctx)
		if ctx.Err() != nil { // that says nothing about the nodes
			return meta.StoreClock{}, err
		}
		clock.err = err
		clock.triedAt = time.Now()
		if err == nil {
			clock.last = meta.StoreClock{At: clock.triedAt, Earliest: earliest, Latest: latest}
		}
	}
	if clock.last.At.IsZero() {
		return meta.StoreClock{}, clock.err
	}
	return clock.last, nil
}

// loadNote works while no node tells the time, so that a status can still show the roles. The note
// then claims no time.
func (c *side) loadNote(ctx context.Context, id protocol.LogID) (meta.CopyNote, error) {
	note, err := limited(ctx, func(ctx context.Context) (meta.CopyNote, error) {
		return c.catalog.LoadCopyNote(ctx, id)
	})
	if err != nil || note.Source == "" {
		return note, err
	}

	clock, err := c.readClock(ctx)
	if err != nil {
		note.Covered = time.Time{}
		note.Since = time.Now()
	}
	note.ToLocal(clock)
	return note, context.Cause(ctx)
}

// storeNote returns the note with its new ETag.
func (c *side) storeNote(ctx context.Context, id protocol.LogID, note meta.CopyNote) (meta.CopyNote, error) {
	clock, err := c.readClock(ctx)
	if err != nil {
		return note, err
	}
	note.Written = time.Now()
	stored := note
	stored.ToStore(clock)
	stored, err = limited(ctx, func(ctx context.Context) (meta.CopyNote, error) {
		return c.catalog.StoreCopyNote(ctx, id, stored)
	})
	note.ETag = stored.ETag
	return note, err
}

// storeReport changes the report's times.
func (c *side) storeReport(ctx context.Context, id protocol.LogID, r *meta.MirrorReport) error {
	clock, err := c.readClock(ctx)
	if err != nil {
		return err
	}
	r.ToStore(clock)
	return limitedStep(ctx, func(ctx context.Context) error { return c.catalog.StoreMirrorReport(ctx, id, *r) })
}

// loadReport returns the report of the mirror whose own log has the given id.
func (c *side) loadReport(ctx context.Context, id protocol.LogID) (meta.MirrorReport, error) {
	r, err := limited(ctx, func(ctx context.Context) (meta.MirrorReport, error) {
		return c.catalog.LoadMirrorReport(ctx, id)
	})
	if err != nil {
		return r, err
	}
	clock, err := c.readClock(ctx)
	r.ToLocal(clock)
	return r, err
}

// date moves the times of stored reports to this process's clock. If the side does not tell its
// time, it marks them as undated.
func (c *side) date(ctx context.Context, reports *reportSet) {
	if len(reports.all) == 0 {
		return
	}
	clock, err := c.readClock(ctx)
	reports.undated = err != nil
	for i := range reports.all {
		reports.all[i].ToLocal(clock)
	}
}
