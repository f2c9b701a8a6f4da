package mirror

import (
	"context"
	"errors"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
)

// longestUpkeepPause is how seldom the objects of an idle log are compared.
const longestUpkeepPause = 24 * time.Hour

// keeper runs a log's upkeep beside its rounds, so that a base backup does not hold up the records.
type keeper struct {
	leader  *leader
	name    string
	work    *work
	checked func() // as in tender

	upkeep            upkeep
	original, replica meta.LogRecord // as they were at the start

	stop context.CancelFunc
	done chan struct{}
}

// ensureKeeper starts an upkeep for the present pair, unless one runs. An upkeep outlasts the
// pair's errors, or each outage would start the delay anew.
func (t *tender) ensureKeeper(ctx context.Context) {
	if k := t.keeper; k != nil {
		select {
		case <-k.done:
		default:
			if k.replica.ID == t.pair.replica().ID && k.replica.Role.Term == t.pair.replica().Role.Term {
				return
			}
		}
		t.stopKeeper()
	}

	k := &keeper{
		leader:   t.leader,
		name:     t.entry.name,
		work:     t.work,
		checked:  t.checked,
		upkeep:   upkeep{link: t.leader.link, waits: waits{delay: &t.leader.delay}},
		original: *t.pair.original(),
		replica:  *t.pair.replica(),
		done:     make(chan struct{}),
	}

	ctx, k.stop = context.WithCancel(ctx)
	t.keeper = k
	go k.run(ctx)
}

func (t *tender) stopKeeper() {
	if t.keeper == nil {
		return
	}

	// The keeper must have ended before its results are cleared, or its last pass would publish
	// them again. That takes mu, so the wait is outside the lock.
	t.keeper.stop()
	<-t.keeper.done
	t.keeper = nil

	t.leader.mu.Lock()
	defer t.leader.mu.Unlock()
	t.work.trouble = nil
	t.work.broken = ""
}

// run makes passes until the log has been idle for one of them, and nothing is left to wait for.
// The pauses grow while the log is idle.
func (k *keeper) run(ctx context.Context) {
	defer close(k.done)
	defer k.stop()
	pause := k.leader.cfg.ScanEvery
	for ctx.Err() == nil {
		began := time.Now()
		broken, err := k.pass(ctx)
		k.checked()
		used := k.publish(ctx, began, broken, err)

		due, waiting := k.upkeep.waits.nextDue()
		switch {
		case used, err != nil:
			pause = k.leader.cfg.ScanEvery
		case waiting, k.upkeep.hasObjects, broken != "":
			pause = min(2*pause, longestUpkeepPause)
		default:
			return
		}

		sleep := pause
		if errors.Is(err, btrlog.ErrFenced) {
			sleep = min(sleep, fencedPause)
		} else if isStuck(err) { // it may be only a relative's switch that is under way
			sleep = min(sleep, commandPatience/3)
		} else if waiting && err == nil && broken == "" {
			sleep = min(sleep, time.Until(due))
		}
		k.sleep(ctx, sleep)
	}
}

// sleep ends early if the log is used again, but not before the usual pause is over.
func (k *keeper) sleep(ctx context.Context, d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		select {
		case <-time.After(min(time.Until(end), k.leader.cfg.ScanEvery)):
		case <-k.work.upkeep:
			return
		case <-ctx.Done():
			return
		}
		k.leader.mu.Lock()
		used := k.work.used
		k.leader.mu.Unlock()
		if used {
			return
		}
	}
}

// pass returns why the copy is still broken, if it is.
func (k *keeper) pass(ctx context.Context) (meta.Breakage, error) {
	p, err := k.upkeep.look(ctx, &k.original, &k.replica)
	if err != nil {
		return "", err
	}

	// The indexes that the look has read may name records that the copy lacks. Only a round that
	// begins after it is sure to bring those.
	if err := k.awaitRound(ctx); err != nil {
		return "", err
	}

	err = k.upkeep.finish(ctx, p)
	if errors.Is(err, btrlog.ErrHeld) { // a reader of the copy needs the records a little longer
		k.upkeep.waits.postpone(k.leader.cfg.ScanEvery)
		err = nil
	}
	return p.replica.Record.Role.Broken, err
}

// awaitRound waits for a round that begins after the call. The log's problem, if it has one, is
// reported by its tender.
func (k *keeper) awaitRound(ctx context.Context) error {
	k.leader.mu.Lock()
	at := time.Now()
	before := k.work.rounds // a coarse clock may not tell two rounds apart
	k.work.again = true
	signal(k.work.wake)
	if k.work.problem == nil {
		signal(k.work.hurry)
	}
	k.leader.mu.Unlock()

	return k.leader.until(ctx, func(*table) bool { return k.work.completed > before && !k.work.rounded.Before(at) })
}

// publish notes the result of a pass, and reports whether the log was used since the last one.
func (k *keeper) publish(ctx context.Context, began time.Time, broken meta.Breakage, err error) (used bool) {
	if err != nil && !errors.Is(err, btrlog.ErrFenced) {
		k.leader.warn(ctx, "upkeep", "cannot copy a log's objects, trims or deletions; trying again", err,
			"log", k.name)
	}
	k.leader.mu.Lock()
	defer k.leader.mu.Unlock()
	used = k.work.used
	k.work.used = false
	k.work.trouble = err
	if errors.Is(err, btrlog.ErrFenced) {
		k.work.trouble = nil
	}
	if err == nil {
		k.work.keptUp = began
		k.work.broken = broken
	}
	k.leader.table.announce()
	return used
}
