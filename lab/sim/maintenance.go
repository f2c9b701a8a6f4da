package sim

import (
	"context"
	"errors"
	"math/rand/v2"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Maintenance opens a log to move or resize it, and appends nothing (P16). The simulated kind is
// far less polite than a real healer: it opens logs at any moment, whether or not their writers are
// silent. The nemesis kills and pauses it like a writer.

// shape is the size of an ensemble and its write quorum.
type shape struct{ n, qw int }

// shapes are the targets of a resize. They include the steps by which a log of four copies shrinks.
var shapes = []shape{{4, 4}, {3, 3}, {3, 3}, {2, 2}, {2, 2}, {3, 2}, {3, 2}, {4, 3}, {5, 3}}

// drawMaintenance sets up a world with maintenance. It takes the place of one competing writer, so
// that such a world costs no more than others.
func (p *params) drawMaintenance(r *rand.Rand) {
	p.maintainers, p.writers = 1+r.IntN(2), max(1, p.writers-1)
	p.maintainEvery = between(r, 500*millisecond, 3*second)
	if p.resizes = r.IntN(2) == 0; p.resizes && p.nodes >= 4 && r.IntN(2) == 0 {
		p.n, p.qw = 4, 4
	}
}

// startMaintainer starts a process that keeps opening a log for maintenance, until the world heals.
func (w *world) startMaintainer(l *simLog) {
	c := w.newClient("maintainer", func(c *client) {
		for {
			c.proc.sleep(between(c.rng, 0, 2*w.params.maintainEvery))
			if w.healed || l.deleted {
				return
			}
			_ = c.maintain(l, 4*second) // open has traced and checked any error
		}
	})
	c.respawn = func() { w.startMaintainer(l) }
}

// maintain moves or resizes a log. Half of the time, it then closes the log as a writer would.
func (c *client) maintain(l *simLog, timeout protocol.Time) error {
	w := c.world
	o := openOptions{maintenance: true, survey: true, change: c.rng.IntN(2) == 0, timeout: timeout}
	o.standby = c.rng.IntN(2) == 0
	if s := pick(c.rng, shapes...); w.params.resizes && s.n <= len(w.nodes) && c.rng.IntN(2) == 0 {
		o.resize = s
	}
	a := &writerActor{client: c, log: l, maintenance: true}
	if err := a.openLog(o); err != nil {
		return err
	}
	w.counters.add(&w.counters.Maintained)
	if w.mutant.Rules.MaintenanceAppends {
		a.appendOne()
	}
	if c.rng.IntN(2) == 0 || w.mutant.Rules.MaintenanceAppends {
		a.close()
	}
	c.writing = nil
	return nil
}

// mustCheckRecord reports whether the writer's state machine wants the log's metadata read.
func (a *writerActor) mustCheckRecord() bool {
	now := a.world.now
	return a.writer.NeedsRecordCheck() || !a.maintenance && now >= a.checkAt &&
		(a.writer.Unconfirmed() || a.writer.Stalled(now))
}

// checkRecord reads the log's metadata and passes it to the writer.
func (a *writerActor) checkRecord() {
	w, unconfirmed := a.world, a.writer.Unconfirmed()
	log, err := a.catalog.Load(a.context(2*second), a.log.name)
	a.checkAt = w.now + second
	rec := &log.Record
	switch {
	case errors.Is(err, meta.ErrNotFound) || err == nil && rec.ID != a.log.id:
		a.writer.RecordSeen(0, 0, true)
	case err != nil || a.writer.Unconfirmed() != unconfirmed: // the read must begin after the refusals
		a.checkAt = w.now + 100*millisecond
	default:
		a.record = *rec
		if user := rec.LastUser(); user.Nonce == a.nonce {
			// The writer's own request for an epoch has succeeded, although the reply was lost.
			_ = a.TokenTaken(meta.Owner{ID: rec.ID, Epoch: user.Epoch, Nonce: user.Nonce})
		}
		if a.writer.RecordSeen(rec.Epoch, rec.UserEpoch(), false); a.writer.Displaced() {
			a.owner, a.displaced = rec.Owner(), true
		}
	}
}

// TokenTaken implements takeover.Live. An error stops the writer, and ended checks the reason.
func (a *writerActor) TokenTaken(owner meta.Owner) error {
	a.owner, a.user, a.nonce, a.reopening = owner, owner.Nonce, "", true
	err := a.writer.TokenTaken(owner.Epoch)
	if err == nil {
		a.checkNoLossPassed(owner.Epoch)
	}
	return err
}

// mustReclaim reports whether the writer cannot go on without a reopen, and may try one now.
func (a *writerActor) mustReclaim() bool {
	return a.writer.Err() == nil && (a.writer.Displaced() || a.reopening && a.displaced) && a.world.now >= a.reclaimAt
}

// ended reports whether the writer has stopped for good.
func (a *writerActor) ended() bool {
	return a.writer.Err() != nil && (a.maintenance || !a.writer.Unconfirmed())
}

// checkEnded verifies that maintenance alone has not ended the writer (P16). While the writer is
// still the log's last user, it may end only if its own nodes are gone and the log has not moved.
func (a *writerActor) checkEnded() {
	log, err := a.world.newBareCatalog().Load(context.Background(), a.log.name)
	if err != nil || log.Record.ID != a.log.id {
		return
	}
	user := log.Record.LastUser()
	if (user.Nonce == a.user || user.Nonce == a.nonce) &&
		(a.displaced || errors.Is(a.writer.Err(), protocol.ErrFenced)) {
		a.world.fail("P16", "log %s: %s has ended at epoch %d, but is still the last user, of epoch %d: %v",
			a.log.name, a.name, log.Record.Epoch, user.Epoch, a.writer.Err())
	}
}

// beDisplaced lets maintenance open the auditor's log while a record is in flight. The rest of the
// audit then shows that the writer goes on.
func (a *writerActor) beDisplaced() bool {
	w, done := a.world, false
	var err error
	a.appendOne()
	a.flush()
	w.newClient("maintainer", func(c *client) {
		for end := w.now + openWithin; ; c.proc.sleep(100 * millisecond) {
			if err = c.maintain(a.log, 6*second); err == nil || w.now > end {
				break
			}
		}
		done = true
	})
	for !done {
		a.rest(50 * millisecond)
	}
	if err != nil {
		w.fail("L1", "log %s cannot be opened for maintenance after all faults healed: %v", a.log.name, err)
	}
	return err == nil
}

// quorum returns the write quorum in a log's metadata, bypassing all faults.
func (w *world) quorum(l *simLog) int {
	if w.params.resizes {
		if log, err := w.newBareCatalog().Load(context.Background(), l.name); err == nil {
			return log.Record.Options.Qw
		}
	}
	return w.params.qw
}
