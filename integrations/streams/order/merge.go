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
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/own"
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
	retryAfter      = 100 * time.Millisecond
	defaultTakeover = time.Second
)

// Merge orders the members' records until ctx ends, and then returns nil. Any number of mergers may
// run: one is active, and the others stand by. Merge outlasts outages. It fails if the group is
// deleted, or the client is closed or lacks a right. If the client lists several clusters, Merge
// follows the group to each new home.
func (g *Group) Merge(ctx context.Context, o MergeOptions) error {
	ctx = retry.HideCause(ctx)
	o.Linger = cmp.Or(o.Linger, 20*time.Millisecond)
	o.Logger = cmp.Or(o.Logger, slog.Default()).With("group", g.cuts.Name())
	if !g.listed.HasSeveralClusters() {
		return g.mergeHere(ctx, o)
	}
	h := own.Homing{Log: g.cuts.Name(), Logger: o.Logger}
	err := own.AtHome(ctx, g.listed, h, func(ctx context.Context, home *btrlog.Client) error {
		return own.Persist(ctx, g.ownership(), func() error { return g.mergeAt(ctx, home, o) })
	})
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// mergeAt opens the group anew in one of several clusters, and merges there.
func (g *Group) mergeAt(ctx context.Context, home *btrlog.Client, o MergeOptions) error {
	there, err := Open(ctx, home, g.cuts.Name())
	if err != nil {
		return err
	}
	if there.cuts.ID() != g.cuts.ID() {
		return fmt.Errorf("%w: group %s was deleted, and %w", btrlog.ErrNotFound, g.cuts.Name(), btrlog.ErrReplaced)
	}
	return there.mergeHere(ctx, o)
}

// mergeHere is Merge in one cluster.
func (g *Group) mergeHere(ctx context.Context, o MergeOptions) error {
	cfg := g.ownership()
	cfg.TakeoverAfter = cmp.Or(o.Takeover, defaultTakeover)
	cfg.Logger = o.Logger
	return own.Run(ctx, g.client, cfg, func(ctx context.Context, log *own.Log) error {
		c, err := g.resume(ctx, log.Writer)
		if err != nil {
			return err
		}
		if err := declare(ctx, log.Writer, c); err != nil {
			return err
		}
		o.Logger.Info("merging", "places", c.last, "members", len(c.members))
		defer o.Logger.Info("standing by")
		return g.merge(ctx, log.Writer, c, o)
	})
}

// ownership describes the order log to package own. It has no state to replay, because the last cut
// says all.
func (g *Group) ownership() own.Config {
	return own.Config{Log: g.cuts.Name(), ID: g.cuts.ID(), Mark: mark, TakeoverAfter: defaultTakeover}
}

// seize takes the order log from the merger, and calls use with its last cut.
func (g *Group) seize(ctx context.Context, use func(context.Context, *btrlog.Writer, cut) error) error {
	cfg := g.ownership()
	cfg.Force = true
	log, err := own.Acquire(ctx, g.client, cfg)
	if err != nil {
		return err
	}
	return log.Serve(ctx, func(ctx context.Context) error {
		c, err := g.resume(ctx, log.Writer)
		if err != nil {
			return err
		}
		return use(ctx, log.Writer, c)
	})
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
