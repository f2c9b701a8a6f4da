package mirror

import (
	"context"
	"errors"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
	"github.com/btrlog/btrlog/internal/protocol"
)

// This file has what a running mirror does in each state of a log.

// open reads both sides, and sets t.pair if records may flow. A nil error without a pair means that
// there is nothing to do.
func (t *tender) open(ctx context.Context) error {
	l := t.leader
	if err := l.opens.take(ctx); err != nil {
		return err
	}
	defer l.opens.give()

	v, err := t.look(ctx)
	if err != nil {
		return err
	}
	cause := l.link.classify(v)
	// The reports notice a rebuilt source only after seconds. A role that got the former id
	// meanwhile would name a cluster that never had the log, and no mirror would follow it.
	if cause != pairs.Unrelated && !l.link.isPaired(v) {
		if err := l.link.from.verifyID(ctx); err != nil {
			return err
		}
	}

	if cause == pairs.Orphan || cause == pairs.NameOfOrphan {
		// The keeper stores the copy's waits too, and could overwrite the time of the deletion.
		t.stopKeeper()
		if gone, err := t.retire(ctx, cause, v); !gone {
			return err
		}
		v = &view{original: v.original}
		cause = l.link.classify(v)
	}
	t.deleteAt = time.Time{}

	if !cause.Flows() && cause != pairs.Differs {
		t.stopKeeper()
		return t.halt(ctx, cause, v)
	}

	t.entry.fenced = nil
	t.pair, err = l.link.openPair(ctx, v)
	if isStuck(err) { // no trim may reach the records that only the copy has
		t.stopKeeper()
	}
	if err == nil {
		t.noteFlowing()
	}
	return err
}

// noteFlowing ends the last verdict at once, because the round may take long or wait for another
// log. Only a later step of the round can tell whether objects are still shared.
func (t *tender) noteFlowing() {
	t.leader.mu.Lock()
	defer t.leader.mu.Unlock()
	if t.work.halted != pairs.SharedHere && t.work.halted != pairs.SharedThere {
		t.work.halted = ""
	}
}

func (t *tender) look(ctx context.Context) (*view, error) {
	original, err := t.leader.readOriginal(ctx, t.entry)
	if err != nil {
		return nil, err
	}
	v, err := t.leader.link.viewBeside(ctx, t.entry.name, original)
	if err != nil {
		return nil, err
	}
	t.noteReplica(v.replica)

	// The source was sealed at the last look, and a new log has replaced its tombstone since.
	t.leader.mu.Lock()
	wasMoving := t.work.halted == pairs.Unfinished
	t.leader.mu.Unlock()
	if wasMoving && v.sourceDeletion.Deleted && v.sourceDeletion.Epoch == 0 {
		err = t.noteLeft(ctx, v)
	}
	return v, err
}

// halt acts on a state in which no records flow, and returns the log's problem.
func (t *tender) halt(ctx context.Context, cause pairs.Cause, v *view) error {
	link := t.leader.link
	original, replica := &v.original.Record, &v.replica.Record
	if cause == pairs.Unrelated {
		if original.ID == replica.ID && original.Role.Kind == meta.Sealed && replica.Role.Kind == meta.Writable {
			_ = t.fenceOnce(ctx, link.from, original) // the mirror of the other direction has the rights
		}
		t.follow(false)
		return nil
	}

	// The log counts as behind, so that those that need it wait.
	t.follow(true)
	problem := link.stuckBy(cause, v)
	switch cause {
	case pairs.TwoHomes:
		return t.mendSplit(ctx, v)
	case pairs.LeftBehind:
		return errors.Join(t.fenceOnce(ctx, link.to, replica), problem)
	case pairs.SourceMoved, pairs.SourceDeleted, pairs.Homeless:
		return errors.Join(t.noteLeft(ctx, v), problem)
	}
	return problem
}

func (t *tender) follow(followed bool) {
	t.leader.mu.Lock()
	defer t.leader.mu.Unlock()
	t.leader.table.follow(t.entry, followed)
}

// noteLeft remembers that the source is not the home. If that cluster deletes the log and reuses
// its name, nothing else tells that this was not the original.
func (t *tender) noteLeft(ctx context.Context, v *view) error {
	link := t.leader.link
	note := v.note
	if note.Source == "" {
		note.Source = link.from.id
	}
	if note.Left || note.Source != link.from.id {
		return nil
	}
	note.Left = true
	stored, err := link.to.storeNote(ctx, v.replica.Record.ID, note)
	if err == nil {
		v.note = stored
	}
	return err
}

// mendSplit seals the former home of a log whose copy was promoted (MR5).
func (t *tender) mendSplit(ctx context.Context, v *view) error {
	link := t.leader.link
	stale, staleIn := &v.original.Record, link.from
	home, homeIn := &v.replica.Record, link.to
	if stale.Role.Term > home.Role.Term {
		stale, home = home, stale
		staleIn, homeIn = homeIn, staleIn
	}

	// A node of an older release could no longer read a sealed log.
	var sealed meta.Log
	err := staleIn.admitRoles(ctx)
	if err == nil {
		sealed, err = staleIn.seal(ctx, stale, homeIn, home.Role)
	}
	if err == nil {
		err = t.fenceOnce(ctx, staleIn, &sealed.Record)
	}
	switch {
	case errors.Is(err, btrlog.ErrFenced):
		return err
	case errors.Is(err, btrlog.ErrDenied):
		return &stuck{cause: pairs.TwoHomes, why: link.advice(pairs.TwoHomes, v) + "; this mirror may not seal it in " +
			staleIn.home}
	case err != nil:
		return &stuck{cause: pairs.TwoHomes, why: link.advice(pairs.TwoHomes, v) + "; this mirror cannot seal it: " +
			err.Error()}
	}

	t.leader.log.Warn("sealed a log in its former home; 'btrlog mirror rejoin' saves its last records",
		"log", stale.Name, "cluster", staleIn.home)
	if staleIn == link.to {
		return link.stuckBy(pairs.LeftBehind, v)
	}
	t.follow(false)
	return nil
}

// fenceOnce ends the writer of a sealed log. Whoever has sealed it may have died before that.
func (t *tender) fenceOnce(ctx context.Context, in *side, sealed *meta.LogRecord) error {
	seal := sealID{in: in, log: sealed.ID, term: sealed.Role.Term}
	if last := t.entry.fenced; last != nil && *last == seal {
		return nil
	}
	if _, _, err := in.fence(ctx, sealed); err != nil {
		return err
	}
	t.entry.fenced = &seal
	return nil
}

// retire lets a copy follow the deletion of its original, and reports whether it is gone.
func (t *tender) retire(ctx context.Context, cause pairs.Cause, v *view) (gone bool, err error) {
	l := t.leader
	replica := &v.replica.Record

	// The time is stored before the mark. After a crash in between, the delay begins anew. In the
	// other order, the time of an earlier deletion could count.
	if t.deleteAt.IsZero() {
		if t.deleteAt, err = l.delay.deletionDue(ctx, l.link.to, replica, !replica.Role.Orphan); err != nil {
			return false, err
		}
	}
	if !replica.Role.Orphan {
		if _, err := l.link.to.amendRole(ctx, replica, func(role *meta.Role) { role.Orphan = true }); err != nil {
			return false, err
		}
		l.log.Info("a log was deleted, and its copy will follow", "log", replica.Name, "delay", l.cfg.Delay)
	}

	switch {
	case !time.Now().Before(t.deleteAt):
		err = l.link.deleteOrphan(ctx, replica)
		return err == nil, err
	case cause == pairs.NameOfOrphan:
		return false, l.link.stuckBy(cause, v)
	}
	return false, nil
}

// lastTrimmed returns the LSN and the position of the last record that a log has trimmed.
func lastTrimmed(log *meta.LogRecord) protocol.Mark {
	return protocol.Mark{LSN: log.TrimBefore - 1, Position: log.TrimMark.Position}
}
