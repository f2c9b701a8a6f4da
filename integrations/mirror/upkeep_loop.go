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

// upkeepLoop runs a log's upkeep beside its rounds, so that a base backup holds up no record.
type upkeepLoop struct {
	leader  *leader
	log     *busyLog
	checked func() // as in worker

	upkeep            upkeep
	original, replica meta.LogRecord // as they were at the start

	stop context.CancelFunc
	done chan struct{}
}

// ensureUpkeep starts an upkeep for the present pair, unless one runs. An upkeep outlasts the
// pair's errors, or each outage would start the delay anew.
func (w *worker) ensureUpkeep(ctx context.Context) {
	if u := w.upkeep; u != nil {
		select {
		case <-u.done:
		default:
			if u.replica.ID == w.pair.replica().ID && u.replica.Role.Term == w.pair.replica().Role.Term {
				return
			}
		}
		w.stopUpkeep()
	}

	u := &upkeepLoop{
		leader:   w.leader,
		log:      w.log,
		checked:  w.checked,
		upkeep:   upkeep{link: w.leader.link, waits: waits{delay: &w.leader.delay}},
		original: *w.pair.original(),
		replica:  *w.pair.replica(),
		done:     make(chan struct{}),
	}

	ctx, u.stop = context.WithCancel(ctx)
	w.upkeep = u
	go u.run(ctx)
}

func (w *worker) stopUpkeep() {
	if w.upkeep == nil {
		return
	}

	// The upkeep must have ended before its results are cleared, or its last pass would publish
	// them again.
	w.upkeep.stop()
	<-w.upkeep.done
	w.upkeep = nil
	w.log.update((*progress).upkeepStopped)
}

// run makes passes until the log has been idle for one of them, and nothing is left to wait for.
// The pauses grow while the log is idle.
func (u *upkeepLoop) run(ctx context.Context) {
	defer close(u.done)
	defer u.stop()
	pause := u.leader.cfg.ScanEvery
	for ctx.Err() == nil {
		began := time.Now()
		broken, err := u.pass(ctx)
		u.checked()
		used := u.publish(ctx, began, broken, err)

		due, waiting := u.upkeep.waits.nextDue()
		switch {
		case used, err != nil:
			pause = u.leader.cfg.ScanEvery
		case waiting, u.upkeep.hasObjects, broken != "":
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
		u.sleep(ctx, sleep)
	}
}

// sleep ends early if the log is used again, but not before the usual pause is over.
func (u *upkeepLoop) sleep(ctx context.Context, d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		select {
		case <-time.After(min(time.Until(end), u.leader.cfg.ScanEvery)):
		case <-u.log.wakeUpkeep:
			return
		case <-ctx.Done():
			return
		}
		if u.log.snapshot().upkeep.outdated {
			return
		}
	}
}

// pass returns why the copy is still broken, if it is.
func (u *upkeepLoop) pass(ctx context.Context) (meta.Breakage, error) {
	p, err := u.upkeep.look(ctx, &u.original, &u.replica)
	if err != nil {
		return "", err
	}

	// The indexes that the look has read may name records that the copy lacks. Only a round that
	// begins after it is sure to bring those.
	if err := u.log.awaitRound(ctx); err != nil {
		return "", err
	}

	err = u.upkeep.finish(ctx, p)
	if errors.Is(err, btrlog.ErrHeld) { // a reader of the copy needs the records a little longer
		u.upkeep.waits.postpone(u.leader.cfg.ScanEvery)
		err = nil
	}
	return p.replica.Record.Role.Broken, err
}

// publish notes the result of a pass, and reports whether the log was used since the last one.
func (u *upkeepLoop) publish(ctx context.Context, began time.Time, broken meta.Breakage, err error) (used bool) {
	if err != nil && !errors.Is(err, btrlog.ErrFenced) {
		u.leader.warn(ctx, "upkeep", "cannot copy a log's objects, trims or deletions; trying again", err,
			"log", u.log.entry.name)
	}
	u.log.publish(func(p *progress) { used = p.upkeepPassed(began, broken, err) })
	return used
}
