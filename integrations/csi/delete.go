package csi

import (
	"context"
	"errors"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mount"
)

// delete hides a volume or a snapshot, and removes it unless forks need its data. The deletion of
// its last fork then removes it.
func (s *session) delete(ctx context.Context, h handle) error {
	log, err := s.client.Info(ctx, h.name)
	switch {
	case isGone(log, err, h):
	case errors.Is(err, btrlog.ErrNotFound):
		return nil
	case err != nil:
		return err
	case log.Role != btrlog.Writable: // its home is another region, whose driver deletes it
		return log.CheckWritable()
	default:
		h.id = log.ID
		// Hiding comes first. A fork that is deleted meanwhile then either sees it, or is gone
		// before this call looks for forks.
		_, err := updateDescriptor(ctx, s.client, h.id, func(d *descriptor) bool {
			isNew := !d.Hidden
			d.Hidden = true
			return isNew
		})
		if err != nil {
			return err
		}
	}
	if h.id == 0 {
		return nil
	}
	return s.removeIfHidden(ctx, h)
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
		err = mount.DeleteCheckpoints(ctx, s.client, h.id)
	case !d.Hidden:
		return nil
	case err == nil:
		err = s.deleteLog(ctx, log)
	}
	if errors.Is(err, mount.ErrHasForks) {
		s.Logger.Info("hidden until its snapshots and clones are deleted", "id", h.String())
		return nil
	}
	if err != nil {
		return err
	}
	for _, text := range d.Ancestors {
		ancestor, _ := parseHandle(text) // the driver has written it
		if err := s.removeIfHidden(ctx, ancestor); err != nil {
			return err
		}
	}
	s.Logger.Info("deleted", "id", h.String())
	return objectsOf(s.client, h.id).Remove(ctx, descriptorName)
}

// deleteLog deletes a log with its checkpoints, but never a later log of the same name.
func (s *session) deleteLog(ctx context.Context, log btrlog.LogInfo) error {
	return mount.DeleteLogWith(ctx, s.client, log.Name, func(ctx context.Context, _ string) error {
		return s.client.DeleteUnchanged(ctx, log)
	})
}
