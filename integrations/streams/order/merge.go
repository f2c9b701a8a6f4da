package order

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/retry"
)

// MergeOptions configures [Group.Merge].
type MergeOptions struct {
	// Takeover is how long the active merger must be silent before another takes its place. Zero
	// means one second.
	Takeover time.Duration
	// Linger is the interval between the cuts of a member that commits faster than it is ordered.
	// Zero means 20 ms, and a negative value none. A member that waits for each place never
	// lingers.
	Linger time.Duration
	// Logger receives changes of role, and outages. Nil means slog.Default().
	Logger *slog.Logger
}

const (
	// retryAfter is the pause after a failure that may pass.
	retryAfter = 100 * time.Millisecond
	// beatEvery is the interval of the heartbeats that keep the standbys from taking over.
	beatEvery = 50 * time.Millisecond
)

// passes reports whether an error is an outage or an overload.
func passes(err error) bool {
	e, ok := errors.AsType[*btrlog.Error](err)
	return ok && e.Retryable && (e.Kind == btrlog.ErrUnavailable || e.Kind == btrlog.ErrOverloaded)
}

// Merge orders the members' records until ctx ends, and then returns nil. Any number of mergers may
// run: one is active, and the others stand by. Merge outlasts outages. It fails if the group is
// deleted, or the client is closed or lacks a right.
func (g *Group) Merge(ctx context.Context, o MergeOptions) error {
	o.Takeover = cmp.Or(o.Takeover, time.Second)
	o.Linger = cmp.Or(o.Linger, 20*time.Millisecond)
	if o.Takeover < 2*beatEvery {
		return fmt.Errorf("%w: the time for a takeover must be at least %v", btrlog.ErrInvalid, 2*beatEvery)
	}
	o.Logger = cmp.Or(o.Logger, slog.Default()).With("group", g.cuts.Name())
	var warned time.Time
	for {
		silence, err := g.cuts.WriterSilence(ctx)
		if err == nil && silence >= o.Takeover {
			err = g.own(ctx, btrlog.WriterOptions{IfSilentFor: o.Takeover},
				func(ctx context.Context, w *btrlog.Writer, c cut) error {
					o.Logger.Info("merging", "places", c.last, "members", len(c.members))
					defer o.Logger.Info("standing by")
					return g.merge(ctx, w, c, o)
				})
		}
		switch {
		case ctx.Err() != nil:
			return nil
		case err == nil, errors.Is(err, btrlog.ErrFenced), errors.Is(err, btrlog.ErrWriterActive):
			// Another merger, or a change of the members, has the order log.
		case !errors.Is(err, btrlog.ErrUnavailable) && !errors.Is(err, btrlog.ErrOverloaded):
			return err
		case time.Since(warned) > time.Minute:
			o.Logger.Warn("the merger waits for the cluster", "error", err)
			warned = time.Now()
		}
		_ = retry.Sleep(ctx, o.Takeover/8) // the next round checks ctx
	}
}

// own takes the order log, which fences its previous owner, and calls use with its last cut. That
// call's context ends with the writer. Heartbeats go out until use returns.
func (g *Group) own(
	ctx context.Context, o btrlog.WriterOptions, use func(context.Context, *btrlog.Writer, cut) error,
) error {
	w, err := g.client.OpenWriter(ctx, g.cuts.Name(), o)
	if err != nil {
		return err
	}
	defer func() { _ = w.Close(ctx) }() // every cut that counts was synced
	if w.Info().ID != g.cuts.ID() {
		return fmt.Errorf("%w: the group %s was deleted", btrlog.ErrNotFound, g.cuts.Name())
	}
	owned, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		defer cancel()
		for w.Err() == nil && retry.Sleep(owned, beatEvery) == nil {
			w.Heartbeat()
		}
	}()
	c, err := cutAt(owned, g.cuts, w.Committed())
	if err == nil {
		err = use(owned, w, c)
	}
	if err != nil {
		// If the writer has ended, err may only say that the context was cancelled.
		return cmp.Or(w.Err(), err)
	}
	return nil
}

// commit returns when a cut is durable. The record's position is the cut's last place, so that Seek
// finds the cut that has a given place.
func commit(ctx context.Context, w *btrlog.Writer, c cut) error {
	lsn, err := w.AppendAt(ctx, btrlog.Position(c.last), c.encode())
	if err != nil {
		return err
	}
	return w.Sync(ctx, lsn)
}

// merge appends cuts after c until it fails. It keeps one cut in flight, which gathers whatever was
// committed during the one before. The members are fixed meanwhile, because Join and Leave fence w.
func (g *Group) merge(ctx context.Context, w *btrlog.Writer, c cut, o MergeOptions) error {
	var watchers sync.WaitGroup
	defer watchers.Wait()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	last := c                                                   // the loop below changes c
	watchers.Go(func() { _ = g.releaseFailedJoins(ctx, last) }) // a merger needs no right to trim
	// Each watcher writes its own element of committed, and then signals news.
	committed := make([]atomic.Uint64, len(c.members))
	news := make(chan struct{}, 1)
	for i, m := range c.members {
		if m.Left {
			continue
		}
		watchers.Go(func() {
			err := g.watch(ctx, m, o.Linger, func(lsn btrlog.LSN) {
				committed[i].Store(uint64(lsn))
				select {
				case news <- struct{}{}:
				default:
				}
			})
			if errors.Is(err, btrlog.ErrNotFound) {
				o.Logger.Error("a member was deleted; make it leave the group", "member", m.Name)
			} else {
				fail(err)
			}
		})
	}
	for {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-news:
		}
		next := c.successor()
		for i := range committed {
			next.extend(i, btrlog.LSN(committed[i].Load()))
		}
		if next.last > c.last {
			if err := commit(ctx, w, next); err != nil {
				return cmp.Or(context.Cause(ctx), err)
			}
			c = next
		}
	}
}

// watch reports a member's commits until it fails.
func (g *Group) watch(ctx context.Context, m Member, linger time.Duration, report func(btrlog.LSN)) error {
	r, err := openMember(ctx, g.client.OpenReader, m)
	if err != nil {
		return err
	}
	known := m.Ordered
	for {
		before := known
		if known, err = r.Await(ctx, known+1); err != nil {
			return err
		}
		report(known)
		// Busy members wake at the same moments, so that they share a cut.
		if known > before+1 && linger > 0 {
			_ = retry.Sleep(ctx, linger-time.Duration(time.Now().UnixNano())%linger) // Await checks ctx
		}
	}
}
