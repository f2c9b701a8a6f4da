package mirror

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/own"
	"github.com/btrlog/btrlog/retry"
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

// tender looks after one log until that is at rest.
type tender struct {
	leader *leader
	entry  *entry
	work   *work
	// checked frees the log's turn in the queue, once it has no more than a wait before it.
	checked func()

	pair   *pair   // nil while the log is quiet, or has a problem
	keeper *keeper // nil while the log needs no upkeep
	// deleteAt is when the copy follows the deletion of its original, or zero.
	deleteAt time.Time
	// ahead is the tail for the next round, if the last one has read it.
	ahead *sighting

	failingSince time.Time // zero if the last round has succeeded
	warned       bool      // of a problem that needs an operator
}

func (t *tender) run(ctx context.Context) {
	defer t.checked()
	defer t.stopKeeper()
	defer t.closePair(ctx)

	pauses := retry.Backoff{First: t.leader.cfg.Interval}
	for ctx.Err() == nil {
		done := t.awaitTurn(ctx)
		began := t.begin()
		err := t.round(ctx, began, done)
		t.end(ctx, began, err)

		if err != nil {
			t.closePair(ctx)
			t.checked()
			hurried := t.pause(ctx, t.pauseAfter(err, &pauses))
			if hurried && isStuck(err) {
				pauses.Reset() // a command is at work, and its last step may wake nobody
			}
			continue
		}

		pauses.Reset()
		if !t.awaitWork(ctx) {
			return
		}
		t.pause(ctx, time.Until(began.Add(t.leader.cfg.Interval)))
	}
}

// awaitTurn holds up a round for which only a scan has asked. A scan may wake thousands of open
// logs at once, which would take much memory and delay those that are being written.
func (t *tender) awaitTurn(ctx context.Context) (done func()) {
	for t.isRescanned() && ctx.Err() == nil {
		select {
		case t.leader.rereads <- struct{}{}:
			return sync.OnceFunc(t.leader.rereads.give)
		case <-t.work.wake:
		case <-ctx.Done():
		}
	}
	return func() {}
}

func (t *tender) isRescanned() bool {
	t.leader.mu.Lock()
	defer t.leader.mu.Unlock()
	return t.work.rescanned
}

func (t *tender) begin() time.Time {
	t.leader.mu.Lock()
	defer t.leader.mu.Unlock()

	// The requests are cleared before the tail is read, so that one which comes during the round
	// gets a round of its own.
	t.work.again = false
	t.work.rescanned = false
	t.work.began = time.Now()
	t.work.rounds++
	if t.pair != nil && t.work.replicaChanged {
		t.pair.stale = true
	}
	t.work.replicaChanged = false
	for _, c := range []chan struct{}{t.work.wake, t.work.hurry} {
		select {
		case <-c:
		default:
		}
	}

	if t.ahead != nil {
		// Another round must follow, for all that has happened since that tail was read.
		t.work.began = t.ahead.began
		t.work.again = true
		signal(t.work.wake)
	}
	return t.work.began
}

// round calls haveTail before it may wait for other logs.
func (t *tender) round(ctx context.Context, began time.Time, haveTail func()) error {
	defer haveTail()
	ahead := t.ahead
	t.ahead = nil
	if t.pair == nil {
		if err := t.open(ctx); err != nil || t.pair == nil {
			return err
		}
	}

	p := t.pair
	seen, err := p.readTail(ctx, ahead)
	haveTail()
	if err != nil {
		return err
	}
	if err := t.leader.describe(ctx, t.entry, &p.view.original, began); err != nil {
		return err
	}
	t.noteTail(seen.tail)

	var next *lookout
	g := gate{await: func(waiting context.Context, need *own.Need, isNew bool) error {
		t.setDependent()
		next = lookOut(waiting, p, began.Add(t.leader.cfg.Interval))
		b := barrier{leader: t.leader, ctx: ctx, self: t.entry, need: need, at: seen.at}
		return b.await(waiting, isNew)
	}}
	g.broken = t.noteBroken
	if t.isFarBehind() {
		g.transfers = t.leader.transfers
	}

	// The lookout is collected even after a failure, so that it does not outlive the round.
	err = p.copyThrough(ctx, seen.tail, g)
	later := next.collect()
	if err != nil {
		return err
	}
	if later != nil && later.tail > p.end {
		t.ahead = later
	}

	if err := p.completed(ctx, began); err != nil {
		return err
	}
	t.ensureKeeper(ctx)
	return t.compareInherited(ctx)
}

// compareInherited goes on with the proof of a copy that had no note. It takes no turn away from
// the logs that catch up.
func (t *tender) compareInherited(ctx context.Context) error {
	if t.pair.inherited == nil {
		return nil
	}
	var err error
	select {
	case t.leader.comparisons <- struct{}{}:
		err = t.pair.compareInherited(ctx)
		t.leader.comparisons.give()
	default:
	}
	if t.pair.inherited != nil {
		t.leader.mu.Lock()
		defer t.leader.mu.Unlock()
		t.work.again = true
		signal(t.work.wake)
	}
	return err
}

// noteTail publishes how many records the copy lacks.
func (t *tender) noteTail(tail protocol.LSN) {
	records := pairs.Count(t.pair.original(), protocol.Range{From: t.pair.end + 1, To: tail})
	t.leader.mu.Lock()
	defer t.leader.mu.Unlock()
	t.work.records = records
}

// noteBroken shows at once that a copy is broken, and has its upkeep mend it soon.
func (t *tender) noteBroken(why meta.Breakage) {
	if why == meta.LostPlace || why == meta.Incomplete {
		t.leader.log.Repeat(slog.LevelWarn, "log "+t.entry.name, "a copy is broken", "log", t.entry.name,
			"why", pairs.OfBreakage(why).Advice(pairs.Places{Kind: t.pair.original().Mark.Kind}))
	}
	t.leader.mu.Lock()
	defer t.leader.mu.Unlock()
	t.work.broken = why
	if why == meta.LostPlace {
		signal(t.work.upkeep)
	}
}

func (t *tender) setDependent() {
	t.leader.mu.Lock()
	defer t.leader.mu.Unlock()
	t.work.dependent = true
}

func (t *tender) isFarBehind() bool {
	t.leader.mu.Lock()
	defer t.leader.mu.Unlock()
	return time.Since(t.work.covered) > behindAfter
}

// end publishes the result of a round.
func (t *tender) end(ctx context.Context, began time.Time, err error) {
	t.leader.mu.Lock()
	t.work.problem = err
	if err == nil || isStuck(err) {
		t.work.halted = causeOf(err)
	}
	if err == nil {
		t.work.covered = began
		t.work.behind = t.work.again
		t.work.opened = t.work.opened && t.work.again
		t.work.records = 0
	}
	if err == nil && t.pair != nil {
		t.work.rounded = began
		t.work.completed = t.work.rounds
		t.work.endOf = t.pair.replica().ID
		t.work.end = t.pair.end
	}
	t.leader.table.announce()
	t.leader.mu.Unlock()
	t.logResult(ctx, began, err)
}

func (t *tender) logResult(ctx context.Context, began time.Time, err error) {
	if err == nil {
		if t.warned {
			t.leader.log.Info("the log's problem has ended", "log", t.entry.name)
		}
		t.warned = false
		t.failingSince = time.Time{}
		return
	}
	t.failingSince = cmp.Or(t.failingSince, began)
	cause := causeOf(err)
	betweenRoles := cause.State() == pairs.Moving || cause == pairs.SourceMoved || cause == pairs.SharedThere
	switch {
	case betweenRoles && time.Since(t.failingSince) < commandPatience: // as in every switch
	case isStuck(err):
		t.leader.warn(ctx, "log "+t.entry.name, "cannot mirror a log", err, "log", t.entry.name)
		t.warned = true
	case !errors.Is(err, btrlog.ErrFenced):
		t.leader.warn(ctx, "round", "a round has failed; trying again", err, "log", t.entry.name)
	}
}

func (t *tender) pauseAfter(err error, pauses *retry.Backoff) time.Duration {
	pauses.Longest = longestOutagePause
	if isStuck(err) {
		pauses.Longest = longestStuckPause
	}
	pause := pauses.Next()
	if errors.Is(err, btrlog.ErrFenced) {
		pause = max(pause, fencedPause)
	}
	if !t.deleteAt.IsZero() && isStuck(err) {
		pause = min(pause, max(time.Until(t.deleteAt), t.leader.cfg.Interval))
	}
	return pause
}

// pause reports whether it was ended early.
func (t *tender) pause(ctx context.Context, d time.Duration) (hurried bool) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-t.work.hurry:
		return true
	case <-ctx.Done():
	}
	return false
}

// awaitWork waits until the log needs another round. It returns false once the log is at rest.
func (t *tender) awaitWork(ctx context.Context) bool {
	quiet := time.NewTimer(quietScans * t.leader.cfg.ScanEvery)
	defer quiet.Stop()
	for {
		var kept <-chan struct{}
		var due <-chan time.Time
		switch {
		case t.keeper != nil:
			kept = t.keeper.done
		case !t.deleteAt.IsZero():
			t.checked()
			due = time.After(time.Until(t.deleteAt))
		default:
			t.closePair(ctx)
			return !t.rest()
		}
		select {
		case <-t.work.wake:
			return true
		case <-due:
			return true
		case <-kept:
			t.keeper = nil
		case <-quiet.C:
			t.closePair(ctx)
		case <-ctx.Done():
			return false
		}
	}
}

// rest takes the log off the busy ones, unless there is new work.
func (t *tender) rest() bool {
	t.leader.mu.Lock()
	defer t.leader.mu.Unlock()
	if t.work.again {
		return false
	}
	delete(t.leader.table.busy, t.entry)
	t.leader.table.announce()
	return true
}

// closePair also notes the version that the mirror's own writes have given the copy's record, so
// that the next scan does not take them for news.
func (t *tender) closePair(ctx context.Context) {
	if t.pair == nil {
		return
	}
	t.ahead = nil
	t.pair.close(ctx)
	replica, err := t.leader.link.to.reload(ctx, t.pair.replica())
	if err == nil {
		t.noteReplica(replica)
		_ = t.pair.vouch(ctx) // without it, the note only claims less
	}
	t.pair = nil
}

func (t *tender) noteReplica(replica meta.Log) {
	t.leader.mu.Lock()
	defer t.leader.mu.Unlock()
	t.entry.replica = meta.VersionOf(replica.ETag)
}
