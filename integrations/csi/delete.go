package csi

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mount"
	"github.com/btrlog/btrlog/own"
)

// abandonedAfter is the silence after which a volume without an unmount counts as free. Its node
// would have killed a daemon that hangs for so long.
const abandonedAfter = hangPatience + 2*examineEvery

// rightsToDelete cover all steps of a deletion, which also writes and removes objects.
const rightsToDelete = btrlog.RightAppend | btrlog.RightTrim | btrlog.RightDelete

// delete hides a volume or a snapshot, and removes all of it that no fork needs. The deletion of
// its last fork removes the rest.
func (s *session) delete(ctx context.Context, h handle, k kind) error {
	log, err := s.client.Info(ctx, h.name)
	switch {
	case isGone(log, err, h) && h.id != 0: // an earlier call may have left something
		return s.removeIfHidden(ctx, h)
	case errors.Is(err, btrlog.ErrNotFound), isGone(log, err, h):
		return nil
	case err != nil:
		return err
	}

	v := volume{log: log}
	if v.descriptor, err = readDescriptor(ctx, s.client, log.ID); err != nil {
		return err
	}
	if err := s.checkDeletable(ctx, &v, k); err != nil {
		return err
	}

	if err := s.discardPending(ctx, &v); err != nil {
		return err
	}

	// Hiding comes before the removal. A fork that is deleted meanwhile then either sees it, or is
	// gone before this call looks for forks.
	if err := s.hide(ctx, &v); err != nil {
		return err
	}
	err = s.removeIfHidden(ctx, v.handle())
	if errors.Is(err, btrlog.ErrHeld) && !v.Hidden && s.isUntouched(ctx, log) { // the hold is newer than the check
		return errors.Join(err, s.unhide(ctx, log.ID))
	}
	return err
}

// checkDeletable changes nothing. Forks are no reason to refuse, because hiding is for them.
func (s *session) checkDeletable(ctx context.Context, v *volume, k kind) error {
	refuse := func(format string, args ...any) error {
		return status.Errorf(codes.FailedPrecondition, "%s was not deleted, because "+format,
			append([]any{v.handle()}, args...)...)
	}
	switch mark := v.log.Mark.Kind; {
	case mark != "" && mark != mount.Kind:
		return refuse("it belongs to a program of kind %s; check the handle", mark)
	case v.Version == 0 && k == snapshotKind:
		return refuse("the driver has not made it as a snapshot; check the handle, or use 'btrlog log delete'")
	case v.kind() != k:
		return refuse("it is a %s, and no %s; check the handle", v.kind(), k)
	case v.log.Role != btrlog.Writable: // its home is another region, whose driver deletes it
		return v.log.CheckWritable()
	}
	if err := s.client.CheckRights(ctx, v.log.Name, rightsToDelete); err != nil {
		return err
	}
	if err := s.client.DeleteLog(ctx, v.log, btrlog.Terms{DryRun: true}); err != nil || v.Hidden {
		return err
	}
	if v.Snapshot || v.log.Epoch == 0 { // nobody can have it mounted
		return nil
	}

	silence, unmounted, err := s.lastUse(ctx, v.log)
	switch {
	case err != nil || unmounted || silence >= abandonedAfter:
		return err
	case silence < mount.TakeoverAfter:
		return refuse("%s has it mounted; end that pod", v.log.Opener)
	}
	return refuse("%s has not unmounted it, and may only have paused; try again in %v", v.log.Opener,
		(abandonedAfter - silence).Round(time.Second))
}

func (s *session) lastUse(ctx context.Context, log btrlog.LogInfo) (silence time.Duration, unmounted bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	client, err := s.connectWithAnyKeys(ctx, log)
	if err != nil {
		return 0, false, err
	}
	defer func() { _ = client.Close() }() // it has no writer
	reader, err := client.OpenReader(ctx, log.Name)
	if err != nil {
		return 0, false, err
	}
	if mount.IsUnmounted(ctx, reader, log) {
		return 0, true, nil
	}
	silence, err = reader.WriterSilence(ctx)
	return silence, false, err
}

// connectWithAnyKeys does not insist on keys, because a volume can be deleted without them.
func (s *session) connectWithAnyKeys(ctx context.Context, log btrlog.LogInfo) (*btrlog.Client, error) {
	return s.connect(ctx, log.KeyRing != "" && s.secret[keysKey] != "")
}

// isUntouched reports whether a log is known to have all the records that it had.
func (s *session) isUntouched(ctx context.Context, log btrlog.LogInfo) bool {
	now, err := s.client.Info(ctx, log.Name)
	return err == nil && now.ID == log.ID && now.TrimBefore == log.TrimBefore
}

// hide fails if a call has announced a fork since v was read. After it, none can.
func (s *session) hide(ctx context.Context, v *volume) error {
	d, err := updateDescriptor(ctx, s.client, v.log.ID, func(d *descriptor) bool {
		if d.Hidden || len(d.Pending) > 0 && d.Nonce != v.Nonce {
			return false
		}
		d.Hidden = true
		d.Pending = nil
		return true
	})
	if err == nil && !d.Hidden {
		return status.Errorf(codes.Aborted, "%s was not deleted, because a clone or a snapshot of it is being made; "+
			"try again", v.handle())
	}
	return err
}

func (s *session) unhide(ctx context.Context, id btrlog.LogID) error {
	_, err := updateDescriptor(ctx, s.client, id, func(d *descriptor) bool {
		wasHidden := d.Hidden
		d.Hidden = false
		return wasHidden
	})
	return err
}

// removeIfHidden goes on where an earlier call has ended. The descriptor goes last, because it
// names the ancestors that may have waited for this log.
func (s *session) removeIfHidden(ctx context.Context, h handle) error {
	d, err := readDescriptor(ctx, s.client, h.id)
	if err != nil {
		return err
	}

	log, err := s.client.Info(ctx, h.name)
	switch {
	case d.Version == 0:
		return nil
	case isGone(log, err, h):
		var isDeleted bool
		if isDeleted, err = s.client.IsDeleted(ctx, h.id); !isDeleted { // the id may be that of another name
			return err
		}
		_, err = s.client.Sweep(ctx, h.id)
	case !d.Hidden, err == nil && log.Role != btrlog.Writable: // a copy is the mirror's to delete
		return nil
	case err == nil:
		err = s.deleteLog(ctx, log)
	}

	if errors.Is(err, mount.ErrHasForks) {
		s.Logger.Info("hidden until its snapshots and clones are deleted", "id", h.String())
		return s.shed(ctx, log)
	}
	if err != nil {
		return err
	}

	// The nearest comes first, because it may itself be the last fork of the next.
	for _, text := range d.Ancestors {
		ancestor, _ := parseHandle(text) // the driver has written it
		if err := s.removeIfHidden(ctx, ancestor); err != nil {
			return err
		}
	}

	s.Logger.Info("deleted", "id", h.String())
	return objectsOf(s.client, h.id).Remove(ctx, descriptorName)
}

// shed frees what the forks of a hidden log do not need. Without the keys, it frees less.
func (s *session) shed(ctx context.Context, log btrlog.LogInfo) error {
	client, err := s.connectWithAnyKeys(ctx, log)
	if err != nil {
		return err
	}
	defer func() { _ = client.Close() }() // its writer is closed
	return mount.Shed(ctx, client, log)
}

// deleteLog deletes a log with its checkpoints, but never a later log of the same name.
func (s *session) deleteLog(ctx context.Context, log btrlog.LogInfo) error {
	remains, err := own.DeleteLog(ctx, s.client, log, btrlog.Terms{Unchanged: true}, mount.Format())
	for _, note := range remains.Spared {
		s.Logger.Info("some objects outlast the log", "id", handleOf(log).String(), "why", note)
	}
	return err
}
