package mirror

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
	"github.com/btrlog/btrlog/internal/protocol"
)

// This file has what a running mirror does in each state of a log.

// open reads both sides, and sets w.pair if records may flow. A nil error without a pair means that
// there is nothing to do.
func (w *worker) open(ctx context.Context) error {
	l := w.leader
	if err := l.opens.take(ctx); err != nil {
		return err
	}
	defer l.opens.give()

	v, err := w.look(ctx)
	if err != nil {
		return err
	}
	// The parts of a log that has been promoted elsewhere must be sealed too. But a failure to find
	// them must not keep this log from its seal.
	notTaken := l.takeBelongings(ctx, &v.original)
	cause := l.link.classify(v)
	// The reports notice a rebuilt source only after seconds. A role that got the former id
	// meanwhile would name a cluster that never had the log, and no mirror would follow it.
	if cause != pairs.Unrelated && !l.link.isPaired(v) {
		if err := l.link.from.verifyID(ctx); err != nil {
			return err
		}
	}

	if cause == pairs.Orphan || cause == pairs.NameOfOrphan {
		// The upkeep stores the copy's waits too, and could overwrite the time of the deletion.
		w.stopUpkeep()
		if gone, err := w.retire(ctx, cause, v); !gone {
			return err
		}
		v = &view{original: v.original}
		cause = l.link.classify(v)
	}
	w.deleteAt = time.Time{}

	if !cause.Flows() && cause != pairs.Differs {
		w.stopUpkeep()
		return w.halt(ctx, cause, v)
	}

	if notTaken != nil {
		return notTaken
	}
	w.log.entry.fenced = nil
	w.pair, err = l.link.openPair(ctx, v)
	if isStuck(err) { // no trim may reach the records that only the copy has
		w.stopUpkeep()
	}
	if err == nil {
		w.log.update((*progress).pairOpened)
	}
	return err
}

func (w *worker) look(ctx context.Context) (*view, error) {
	original, err := w.leader.readOriginal(ctx, w.log.entry)
	if err != nil {
		return nil, err
	}
	v, err := w.leader.link.viewBeside(ctx, w.log.entry.name, original)
	if err != nil {
		return nil, err
	}
	w.log.noteReplica(v.replica)

	// The source was sealed at the last look, and a new log has replaced its tombstone since.
	wasMoving := w.log.snapshot().halted == pairs.Unfinished
	if wasMoving && v.sourceDeletion.Deleted && v.sourceDeletion.Epoch == 0 {
		err = w.noteLeft(ctx, v)
	}
	return v, err
}

// halt acts on a state in which no records flow, and returns the log's problem.
func (w *worker) halt(ctx context.Context, cause pairs.Cause, v *view) error {
	link := w.leader.link
	original, replica := &v.original.Record, &v.replica.Record
	if cause == pairs.Unrelated {
		if original.ID == replica.ID && original.Role.Kind == meta.Sealed && replica.Role.Kind == meta.Writable {
			_ = w.fenceOnce(ctx, link.from, original) // the mirror of the other direction has the rights
		}
		w.log.setFollowed(false)
		return nil
	}

	// The log counts as behind, so that those that need it wait.
	w.log.setFollowed(true)
	problem := link.stuckBy(cause, v)
	switch cause {
	case pairs.TwoHomes:
		return w.mendSplit(ctx, v)
	case pairs.DeletedElsewhere:
		return w.sealDeleted(ctx, v)
	case pairs.HomeDeleted:
		if link.isDeletedAtSource(v) {
			return errors.Join(w.sealDeleted(ctx, v), problem)
		}
	case pairs.LeftBehind:
		return errors.Join(w.fenceOnce(ctx, link.to, replica), problem)
	case pairs.SourceMoved, pairs.SourceDeleted, pairs.Homeless:
		return errors.Join(w.noteLeft(ctx, v), problem)
	}
	return problem
}

// noteLeft remembers that the source is not the home. If that cluster deletes the log and reuses
// its name, nothing else tells that this was not the original.
func (w *worker) noteLeft(ctx context.Context, v *view) error {
	link := w.leader.link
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
func (w *worker) mendSplit(ctx context.Context, v *view) error {
	link := w.leader.link
	stale, staleIn := &v.original.Record, link.from
	home, homeIn := &v.replica.Record, link.to
	if stale.Role.Term > home.Role.Term {
		stale, home = home, stale
		staleIn, homeIn = homeIn, staleIn
	}

	seal := func() (meta.Log, error) { return staleIn.seal(ctx, stale, homeIn, home.Role) }
	if err := w.closeFormerHome(ctx, pairs.TwoHomes, v, staleIn, seal); err != nil {
		return err
	}
	if staleIn == link.to {
		return link.stuckBy(pairs.LeftBehind, v)
	}
	w.log.setFollowed(false)
	return nil
}

// sealDeleted closes the former home of a log that was deleted in a later term (MR21). It deletes
// nothing, because that side may have records of its own.
func (w *worker) sealDeleted(ctx context.Context, v *view) error {
	link := w.leader.link
	stale, staleIn, homeIn, deletion := &v.original.Record, link.from, link.to, v.copyDeletion
	if link.isDeletedAtSource(v) {
		stale, staleIn, homeIn, deletion = &v.replica.Record, link.to, link.from, v.sourceDeletion
	}
	if stale.Role.Orphan {
		return w.fenceOnce(ctx, staleIn, stale)
	}

	seal := func() (meta.Log, error) { return staleIn.sealDeleted(ctx, stale, homeIn, deletion) }
	if err := w.closeFormerHome(ctx, link.classify(v), v, staleIn, seal); err != nil {
		return err
	}
	// The name may belong to a new log by now, so the next round looks again.
	return fmt.Errorf("%w: log %s has got another role", btrlog.ErrFenced, stale.Name)
}

// closeFormerHome seals a log and ends its writer. The cause is the log's state until then.
func (w *worker) closeFormerHome(
	ctx context.Context, cause pairs.Cause, v *view, in *side, seal func() (meta.Log, error),
) error {
	sealed, err := seal()
	if err == nil {
		err = w.fenceOnce(ctx, in, &sealed.Record)
	}

	advice := w.leader.link.advice(cause, v)
	switch {
	case errors.Is(err, btrlog.ErrFenced):
		return err
	case errors.Is(err, btrlog.ErrDenied):
		return &stuck{cause: cause, why: advice + "; this mirror may not seal it in " + in.home}
	case err != nil:
		return &stuck{cause: cause, why: advice + "; this mirror cannot seal it: " + err.Error()}
	}
	w.leader.log.Warn("sealed a log in its former home; 'btrlog mirror rejoin' saves its last records",
		"log", sealed.Record.Name, "cluster", in.home)
	return nil
}

// fenceOnce ends the writer of a sealed log. Whoever has sealed it may have died before that.
func (w *worker) fenceOnce(ctx context.Context, in *side, sealed *meta.LogRecord) error {
	seal := sealID{in: in, log: sealed.ID, term: sealed.Role.Term}
	if last := w.log.entry.fenced; last != nil && *last == seal {
		return nil
	}
	if _, _, err := in.fence(ctx, sealed); err != nil {
		return err
	}
	w.log.entry.fenced = &seal
	return nil
}

// retire lets a copy follow the deletion of its original, and reports whether it is gone.
func (w *worker) retire(ctx context.Context, cause pairs.Cause, v *view) (gone bool, err error) {
	l := w.leader
	replica := &v.replica.Record

	// The time is stored before the mark. After a crash in between, the delay begins anew. In the
	// other order, the time of an earlier deletion could count.
	if w.deleteAt.IsZero() {
		if w.deleteAt, err = l.delay.deletionDue(ctx, l.link.to, replica, !replica.Role.Orphan); err != nil {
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
	case !time.Now().Before(w.deleteAt):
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
