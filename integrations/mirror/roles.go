package mirror

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
)

// This file decides what a running mirror does with a log, by its two records.

var (
	errUnfinished = stuckf("its switch or promotion is unfinished; if that command has ended, repeat it")
	errLeftBehind = stuckf("it is sealed in its former home; 'btrlog mirror rejoin' makes it a copy")
)

// waits is what a tender remembers between its attempts.
type waits struct {
	// destroyAt is when the copy follows a deletion, or a loss that was accepted at the source.
	destroyAt time.Time
	fenced    bool // the sealed side has no writer any more
}

func (w *waits) due() (time.Time, bool) { return w.destroyAt, !w.destroyAt.IsZero() }

// isOver starts the delay, and reports whether it has passed.
func (w *waits) isOver(delay time.Duration) bool {
	if w.destroyAt.IsZero() {
		w.destroyAt = time.Now().Add(delay)
	}
	return !time.Now().Before(w.destroyAt)
}

// open reads both records, and sets t.pair if records may flow.
func (t *tender) open(ctx context.Context) error {
	if err := t.opens.take(ctx); err != nil {
		return err
	}
	defer t.opens.give()
	original, err := t.readOriginal(ctx, t.entry)
	if err != nil {
		return err
	}
	replica, err := t.to.load(ctx, t.entry.name)
	if err != nil {
		return err
	}
	t.noteReplica(replica)
	o, r := &original.Record, &replica.Record
	isOurCopy := r.Role.Kind == meta.Copy && r.Role.Cluster == t.from.id
	if o.ID != r.ID || o.Role.Kind != meta.Writable || r.Role.Kind != meta.Copy {
		t.stopKeeper()
	}
	if isOurCopy && o.ID != r.ID {
		if gone, err := t.retire(ctx, o, r); !gone {
			return err
		}
		replica = meta.Log{}
	}
	flows, err := t.judge(ctx, o, &replica.Record)
	if !flows {
		t.waits.destroyAt = time.Time{}
		return err
	}
	t.pair, err = t.openPair(ctx, original, replica)
	if errors.Is(err, errSurplus) && r.Role.Term == o.Role.Term && t.waits.isOver(t.cfg.Delay) {
		return t.followLoss(ctx, o, r)
	}
	if err == nil {
		t.waits = waits{}
	}
	return err
}

// judge reports whether records may flow. If not, a nil error means that there is nothing to do.
func (t *tender) judge(ctx context.Context, original, replica *meta.LogRecord) (flows bool, err error) {
	t.setSplit(false)
	from, to := original.Role, replica.Role
	switch {
	case original.ID == 0, original.Mark.Kind == Kind:
		return false, nil
	case replica.ID != original.ID && from.Kind != meta.Writable:
		return false, t.ignore()
	case replica.ID == 0:
		return true, nil
	case replica.ID != original.ID:
		return false, stuckf("another log has its name in %s; delete that one", t.to.home)
	case from.Kind == meta.Sealed && to.Kind == meta.Writable:
		_ = t.fenceOnce(ctx, t.from, original) // the mirror of the other direction has the rights
		return false, t.ignore()
	case from.Kind == meta.Copy:
		return false, t.ignore()
	case from.Kind != meta.Writable:
		return false, t.insist(errUnfinished)
	case to.Kind == meta.Writable:
		return false, t.mendSplit(ctx, original, replica)
	case to.Kind == meta.Promoting, to.Term > from.Term:
		return false, errUnfinished
	case to.Kind == meta.Sealed:
		return false, errors.Join(t.fenceOnce(ctx, t.to, replica), errLeftBehind)
	}
	return true, nil
}

// ignore notes that the log's home is not the source.
func (t *tender) ignore() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.table.follow(t.entry, false)
	return nil
}

// insist counts a log as behind, so that those that need it wait.
func (t *tender) insist(problem error) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.table.follow(t.entry, true)
	return problem
}

func (t *tender) setSplit(split bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.work.split = split
}

// mendSplit seals the former home of a log whose copy was promoted.
func (t *tender) mendSplit(ctx context.Context, original, replica *meta.LogRecord) error {
	t.setSplit(true)
	if original.Role.Term == replica.Role.Term {
		return stuckf("both clusters let it be written, and neither is its newer home; stop the writers in one, " +
			"and save their records with 'btrlog log export'")
	}
	stale, staleIn, home, homeIn := original, t.from, replica, t.to
	if original.Role.Term > replica.Role.Term {
		stale, staleIn, home, homeIn = replica, t.to, original, t.from
	}
	sealed, err := staleIn.seal(ctx, stale, homeIn, home.Role)
	if errors.Is(err, btrlog.ErrDenied) {
		return stuckf("both clusters let it be written, and this mirror may not seal it in %s; stop its writers "+
			"there, and run 'btrlog mirror rejoin'", staleIn.home)
	}
	if err == nil {
		err = t.fenceOnce(ctx, staleIn, &sealed.Record)
	}
	if err != nil {
		return err
	}
	t.setSplit(false)
	t.log.Warn("sealed a log in its former home; 'btrlog mirror rejoin' saves its last records",
		"log", stale.Name, "cluster", staleIn.home)
	if staleIn == t.to {
		return errLeftBehind
	}
	return t.ignore()
}

// fenceOnce ends the writer of a sealed log. Whoever has sealed it may have died before that.
func (t *tender) fenceOnce(ctx context.Context, in *side, sealed *meta.LogRecord) error {
	if t.waits.fenced {
		return nil
	}
	_, _, err := in.fence(ctx, sealed)
	t.waits.fenced = err == nil
	return err
}

// retire lets a copy follow the deletion of its original, and reports whether it is gone. The
// original is the log that has the name now, if there is one.
func (t *tender) retire(ctx context.Context, original, replica *meta.LogRecord) (gone bool, _ error) {
	deleted, err := t.from.hasDeleted(ctx, replica.ID)
	if err != nil {
		return false, err
	}
	if !deleted {
		return false, t.insist(stuckf("the source has neither the log nor a record of its deletion; " +
			"if its bucket was lost, promote the copy"))
	}
	if !replica.Role.Orphan {
		if _, err := t.to.amendRole(ctx, replica, func(role *meta.Role) { role.Orphan = true }); err != nil {
			return false, err
		}
		t.log.Info("a log was deleted, and its copy will follow", "log", replica.Name, "delay", t.cfg.Delay)
	}
	if !t.waits.isOver(t.cfg.Delay) {
		if original.ID == 0 {
			return false, nil
		}
		return false, stuckf("the copy of a deleted log keeps its name until %s; 'btrlog log delete' frees it sooner",
			t.waits.destroyAt.UTC().Format(time.RFC3339))
	}
	if err := t.deleteOrphan(ctx, replica); err != nil {
		return false, err
	}
	t.waits = waits{}
	return true, nil
}

// followLoss gives up the records that an operator has given up at the source.
func (t *tender) followLoss(ctx context.Context, original, replica *meta.LogRecord) error {
	fenced, end, err := t.to.fence(ctx, replica)
	if err != nil {
		return err
	}
	if lost, found := surplus(original, &fenced.Record, end); found {
		if err := t.to.discard(ctx, &fenced.Record, lost); err != nil {
			return err
		}
		t.log.Warn("a copy has followed a loss that was accepted at the source", "log", replica.Name,
			"from", uint64(lost.From), "to", uint64(min(lost.To, end)))
	}
	return fmt.Errorf("%w: the copy of log %s has followed a loss", btrlog.ErrFenced, replica.Name)
}
