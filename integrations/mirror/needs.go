package mirror

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta/pairs"
	"github.com/btrlog/btrlog/own"
)

const (
	// readPatience is how long a round waits for other logs to show whether it needs them, before
	// it finds that out by a listing.
	readPatience = time.Second
	// needPatience is how long a round waits for the logs that it needs, before it reports them.
	needPatience = 30 * time.Second
)

// barrier is one round's wait for the logs that its records need.
type barrier struct {
	leader *leader
	self   *entry
	need   *own.Need
	// at is later than the commits of the round's records.
	at time.Time
	// blocker names a log that is still behind.
	blocker string
}

// await returns when the needed logs have all that was committed before b.at.
func (b *barrier) await(ctx context.Context, isNew bool) error {
	ctx, cancel := context.WithTimeout(ctx, needPatience)
	defer cancel()

	// The logs are found first. One whose entry is out of date might not match the need, and would
	// not be waited for.
	err := b.findLogs(ctx)
	if err == nil {
		err = b.leader.table.until(ctx, b.haveRecords)
	}
	if err == nil && isNew && b.need.Indexes {
		err = b.awaitUpkeep(ctx)
	}

	if errors.Is(err, context.DeadlineExceeded) && b.blocker != "" {
		return fmt.Errorf("%w: its records wait for those of log %s", btrlog.ErrUnavailable, b.blocker)
	}
	return err
}

// findLogs returns when the table knows which logs are needed.
func (b *barrier) findLogs(ctx context.Context) error {
	if !b.need.Unopened {
		brief, cancel := context.WithTimeout(ctx, readPatience)
		defer cancel()
		if b.leader.table.until(brief, b.knowsLogs) == nil {
			return nil
		}
	}
	return b.leader.scanOriginals(ctx, b.need.Prefix)
}

// knowsLogs reports whether each log that may lack records was read after b.at. A log can become a
// member of a group at any time.
func (b *barrier) knowsLogs(t *table) bool {
	known := b.isReported(t)
	for e, log := range t.busy {
		if !b.mayMatter(log) {
			continue
		}
		needed := b.need.Match(e.info())
		if needed {
			b.hurry(t, log)
		}
		known = known && (needed || log.progress.dependent || !e.readAt.Before(b.at))
	}
	return known
}

func (b *barrier) haveRecords(t *table) bool {
	b.blocker = ""
	for e, log := range t.busy {
		if b.mayMatter(log) && (e.readAt.IsZero() || b.need.Match(e.info())) {
			b.hurry(t, log)
			b.blocker = e.name
		}
	}
	return b.blocker == "" && b.isReported(t)
}

// isReported reports whether every log with an earlier commit is known to be busy.
func (b *barrier) isReported(t *table) bool { return t.scanned && !t.coverage.all().Before(b.at) }

func (b *barrier) mayMatter(log *busyLog) bool {
	if b.need.Partial && log.progress.halted == pairs.CopyDeleted { // it will never arrive, and has its own alert
		return false
	}
	e := log.entry
	mayBeNeeded := e != b.self && (e.followed || e.summary.id == 0) && strings.HasPrefix(e.name, b.need.Prefix)
	return mayBeNeeded && log.progress.mayLackBefore(b.at)
}

// hurry gets a log a round that begins after b.at, unless it has one or has a problem.
func (b *barrier) hurry(t *table, log *busyLog) {
	t.start(log)
	if log.progress.neededAfter(b.at) {
		signal(log.wake)
		signal(log.hurry)
	}
}

// awaitUpkeep waits until the needed logs' indexes were copied after b.at.
func (b *barrier) awaitUpkeep(ctx context.Context) (err error) {
	var needed []*entry
	b.leader.table.locked(func(t *table) { needed, err = b.beginUpkeep(t) })
	if err != nil {
		return err
	}
	return b.leader.table.until(ctx, func(t *table) bool {
		for _, e := range needed {
			if log := t.busy[e]; log != nil && log.progress.upkeep.succeeded.Before(b.at) {
				b.blocker = e.name
				return false
			}
		}
		return true
	})
}

// beginUpkeep returns the needed logs. It refuses one whose home is elsewhere, because its objects
// here are not the ones that the source has.
func (b *barrier) beginUpkeep(t *table) (needed []*entry, _ error) {
	for _, e := range t.logs {
		if e.summary.id == 0 || !refersTo(b.self.name, b.need, e.info()) {
			continue
		}
		if !e.followed {
			return nil, b.leader.link.stuckBySharing(b.self.name, e.name)
		}
		needed = append(needed, e)
		log := t.rouse(e, (*progress).fellBehind)
		signal(log.wakeUpkeep)
		t.start(log)
	}
	return needed, nil
}
