package mirror

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/own"
)

const (
	// behindAfter is the lag from which a round counts as catching up.
	behindAfter = 10 * time.Second
	// fencedPause lets a switch or another leader finish with a copy that it has opened.
	fencedPause = 2 * time.Second
	// longestStuckPause is the longest wait for a log that needs an operator. A scan ends it.
	longestStuckPause = 10 * time.Minute
	// commandPatience is how long a log may be between two roles before that is worth a warning.
	commandPatience = 30 * time.Second
	// quietScans is after how many scans without a round a log's pair is closed.
	quietScans = 2
)

// worker looks after one log until that is at rest.
type worker struct {
	leader *leader
	log    *busyLog
	// checked frees the log's turn in the queue, once it has no more than a wait before it.
	checked func()

	pair   *pair       // nil while the log is quiet, or has a problem
	upkeep *upkeepLoop // nil while the log needs no upkeep
	// deleteAt is when the copy follows the deletion of its original, or zero.
	deleteAt time.Time
	// ahead is the tail for the next round, if the last one has read it.
	ahead *tailReading

	failingSince time.Time // zero if the last round has succeeded
	warned       bool      // of a problem that needs an operator
}

func (w *worker) run(ctx context.Context) {
	defer w.checked()
	defer w.stopUpkeep()
	defer w.closePair(ctx)

	pauses := retry.Backoff{First: w.leader.cfg.Interval}
	for ctx.Err() == nil {
		done := w.awaitTurn(ctx)
		began := w.begin()
		err := w.round(ctx, began, done)
		w.end(ctx, began, err)

		if err != nil {
			w.closePair(ctx)
			w.checked()
			hurried := w.pause(ctx, w.pauseAfter(err, &pauses))
			if hurried && isStuck(err) {
				pauses.Reset() // a command is at work, and its last step may wake nobody
			}
			continue
		}

		pauses.Reset()
		if !w.awaitWork(ctx) {
			return
		}
		w.pause(ctx, time.Until(began.Add(w.leader.cfg.Interval)))
	}
}

// awaitTurn holds up a round for which only a scan has asked. A scan may wake thousands of open
// logs at once, which would take much memory and delay those that are being written.
func (w *worker) awaitTurn(ctx context.Context) (done func()) {
	for w.log.snapshot().demand == scanDemand && ctx.Err() == nil {
		select {
		case w.leader.rereads <- struct{}{}:
			return sync.OnceFunc(w.leader.rereads.give)
		case <-w.log.wake:
		case <-ctx.Done():
		}
	}
	return func() {}
}

func (w *worker) begin() time.Time {
	began, copyChanged := w.log.beginRound(w.ahead)
	if w.pair != nil && copyChanged {
		w.pair.stale = true
	}
	return began
}

// round calls haveTail before it may wait for other logs.
func (w *worker) round(ctx context.Context, began time.Time, haveTail func()) error {
	defer haveTail()
	ahead := w.ahead
	w.ahead = nil
	if w.pair == nil {
		if err := w.open(ctx); err != nil || w.pair == nil {
			return err
		}
	}

	p := w.pair
	seen, err := p.readTail(ctx, ahead)
	haveTail()
	if err != nil {
		return err
	}
	if err := w.leader.describe(ctx, w.log.entry, &p.view.original, began); err != nil {
		return err
	}
	if err := w.leader.takeBelongings(ctx, &p.view.original); err != nil {
		return err
	}
	w.noteTail(seen.tail)

	var next *tailPrefetch
	hooks := roundHooks{await: func(waiting context.Context, need *own.Need, isNew bool) error {
		w.log.update((*progress).foundDependent)
		next = prefetchTail(waiting, p, began.Add(w.leader.cfg.Interval))
		if len(p.original().Declared.Needs) == 0 && (isNew || need.Unopened) {
			if err := w.leader.takeNeeded(waiting, w.log.entry.name, need); err != nil {
				return err
			}
		}
		b := barrier{leader: w.leader, self: w.log.entry, need: need, at: seen.at}
		return b.await(waiting, isNew)
	}}
	hooks.broken = w.noteBroken
	if time.Since(w.log.snapshot().covered) > behindAfter {
		hooks.transfers = w.leader.transfers
	}

	// The prefetch is collected even after a failure, so that it does not outlive the round.
	err = p.copyThrough(ctx, seen.tail, hooks)
	later := next.collect()
	if err != nil {
		return err
	}
	if later != nil && later.tail > p.end {
		w.ahead = later
	}

	if err := p.completed(ctx, began); err != nil {
		return err
	}
	w.ensureUpkeep(ctx)
	return w.compareInherited(ctx)
}

// compareInherited goes on with the proof of a copy that had no note. It takes no turn away from
// the logs that catch up.
func (w *worker) compareInherited(ctx context.Context) error {
	if w.pair.inherited == nil {
		return nil
	}
	var err error
	select {
	case w.leader.comparisons <- struct{}{}:
		err = w.pair.compareInherited(ctx)
		w.leader.comparisons.give()
	default:
	}
	if w.pair.inherited != nil {
		w.log.wantRound()
	}
	return err
}

// noteTail publishes how many records the copy lacks.
func (w *worker) noteTail(tail protocol.LSN) {
	records := pairs.Count(w.pair.original(), protocol.Range{From: w.pair.end + 1, To: tail})
	w.log.update(func(p *progress) { p.tailRead(records) })
}

func (w *worker) noteBroken(why meta.Breakage) {
	if why == meta.LostPlace || why == meta.Incomplete {
		w.leader.log.Repeat(slog.LevelWarn, "log "+w.log.entry.name, "a copy is broken", "log", w.log.entry.name,
			"why", pairs.OfBreakage(why).Advice(pairs.Places{Kind: w.pair.original().Mark.Kind}))
	}
	w.log.noteBroken(why)
}

// end publishes the result of a round.
func (w *worker) end(ctx context.Context, began time.Time, err error) {
	w.log.publish(func(p *progress) {
		switch {
		case err != nil:
			p.roundFailed(err)
		case w.pair == nil:
			p.roundSucceeded()
		default:
			p.roundCompletedCopy(w.pair.replica().ID, w.pair.end)
		}
	})
	w.logResult(ctx, began, err)
}

func (w *worker) logResult(ctx context.Context, began time.Time, err error) {
	if err == nil {
		if w.warned {
			w.leader.log.Info("the log's problem has ended", "log", w.log.entry.name)
		}
		w.warned = false
		w.failingSince = time.Time{}
		return
	}
	w.failingSince = cmp.Or(w.failingSince, began)
	cause := causeOf(err)
	betweenRoles := cause.State() == pairs.Moving || cause == pairs.SourceMoved || cause == pairs.SharedThere
	switch {
	case betweenRoles && time.Since(w.failingSince) < commandPatience: // as in every switch
	case isStuck(err):
		w.leader.warn(ctx, "log "+w.log.entry.name, "cannot mirror a log", err, "log", w.log.entry.name)
		w.warned = true
	case !errors.Is(err, btrlog.ErrFenced):
		w.leader.warn(ctx, "round", "a round has failed; trying again", err, "log", w.log.entry.name)
	}
}

func (w *worker) pauseAfter(err error, pauses *retry.Backoff) time.Duration {
	pauses.Longest = longestOutagePause
	if isStuck(err) {
		pauses.Longest = longestStuckPause
	}
	pause := pauses.Next()
	if errors.Is(err, btrlog.ErrFenced) {
		pause = max(pause, fencedPause)
	}
	if !w.deleteAt.IsZero() && isStuck(err) {
		pause = min(pause, max(time.Until(w.deleteAt), w.leader.cfg.Interval))
	}
	return pause
}

// pause reports whether it was ended early.
func (w *worker) pause(ctx context.Context, d time.Duration) (hurried bool) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-w.log.hurry:
		return true
	case <-ctx.Done():
	}
	return false
}

// awaitWork waits until the log needs another round. It returns false once the log is at rest.
func (w *worker) awaitWork(ctx context.Context) bool {
	quiet := time.NewTimer(quietScans * w.leader.cfg.ScanEvery)
	defer quiet.Stop()
	for {
		var kept <-chan struct{}
		var due <-chan time.Time
		switch {
		case w.upkeep != nil:
			kept = w.upkeep.done
		case !w.deleteAt.IsZero():
			w.checked()
			due = time.After(time.Until(w.deleteAt))
		default:
			w.closePair(ctx)
			return !w.log.rest()
		}
		select {
		case <-w.log.wake:
			return true
		case <-due:
			return true
		case <-kept:
			w.upkeep = nil
		case <-quiet.C:
			w.closePair(ctx)
		case <-ctx.Done():
			return false
		}
	}
}

// closePair also notes the version that the mirror's own writes have given the copy's record, so
// that the next scan does not take them for news.
func (w *worker) closePair(ctx context.Context) {
	if w.pair == nil {
		return
	}
	w.ahead = nil
	w.pair.close(ctx)
	replica, err := w.leader.link.to.reload(ctx, w.pair.replica())
	if err == nil {
		w.log.noteReplica(replica)
		_ = w.pair.vouch(ctx) // without it, the note only claims less
	}
	w.pair = nil
}
