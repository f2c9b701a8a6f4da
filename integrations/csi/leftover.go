package csi

// A leftover is a log that a call has begun to make, and that has no descriptor yet. Kubernetes has
// no id for it, and so never deletes it. It goes at the first of these moments:
//
//   - The call is repeated, and begins anew.
//   - The call or its repeat ends with a final error. A malformed request is the exception, because
//     it is refused without a look at the cluster.
//   - Its source is deleted. Kubernetes forgets a call if its provisioner restarts and the claim is
//     deleted, so each call first announces the log's name in the source's descriptor.
//
// Whoever writes a log's first descriptor decides its fate, so no log is both handed out and
// discarded, even with two controllers.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mount"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/own"
)

const (
	// makerName is the opener of each fork that the controller makes, until somebody else opens it.
	// Logs store it, so it must never change.
	makerName = "btrlog csi controller"

	// A fork has its files with its second record, and ends with an unmount.
	forkCheckpoint btrlog.LSN = 2
	forkEnd        btrlog.LSN = 3
)

// connectAsMaker returns a client whose new logs can be told from everybody else's.
func (s *session) connectAsMaker(ctx context.Context, encrypted bool) (*btrlog.Client, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	cluster := s.cluster
	cluster.opener = makerName
	client, err := cluster.connect(ctx, s.dir, encrypted, s.Logger)
	if err != nil {
		return nil, err
	}
	return client.As(btrlog.Mark{Kind: mount.Kind}), nil
}

// announce lets the deletion of a source find the log that is about to be made from it. A source
// that the driver has not made gets no descriptor, which would change how it is mounted.
func (s *session) announce(ctx context.Context, source *volume, name string) error {
	if source.Version == 0 {
		return nil
	}
	d, err := updateDescriptor(ctx, s.client, source.log.ID, func(d *descriptor) bool {
		if !slices.Contains(d.Pending, name) {
			d.Pending = append(d.Pending, name)
		}
		return d.Version != 0 && !d.Hidden // a repeat writes too, so that hide notices it
	})
	if err == nil && (d.Version == 0 || d.Hidden) {
		return status.Errorf(codes.NotFound, "the source %s has just been deleted", source.handle())
	}
	return err
}

// withdraw only keeps the source's descriptor small. A name that stays there does no harm.
func (s *session) withdraw(ctx context.Context, source *volume, name string) {
	if source.Version == 0 || source.Hidden {
		return
	}
	_, err := updateDescriptor(ctx, s.client, source.log.ID, func(d *descriptor) bool {
		i := slices.Index(d.Pending, name)
		if i >= 0 {
			d.Pending = slices.Delete(d.Pending, i, i+1)
		}
		return i >= 0
	})
	if err != nil {
		s.Logger.Info("a log stays announced at its source", "log", name, "error", err)
	}
}

// giveUp returns the answer to a call that has failed. It is final only if no leftover stays. After
// any other answer, Kubernetes repeats the call, even if the claim is deleted meanwhile.
func (s *session) giveUp(ctx context.Context, name string, source *volume, why error) error {
	if !isFinal(why) {
		return why
	}
	v, err := s.lookUp(ctx, name)
	if err == nil && v.log.ID != 0 {
		_, err = s.discardLeftover(ctx, name)
		if err == nil && source.Hidden { // it may have waited only for the leftover
			err = s.removeIfHidden(ctx, source.handle())
		}
	}
	if err != nil {
		return status.Errorf(codes.Unavailable, "%s; an unfinished log %s may be left until the next attempt: %s",
			messageOf(why), name, messageOf(err))
	}
	s.withdraw(ctx, source, name)
	return why
}

// discardPending deletes the leftovers that were made from a source. It fails while a call is
// still at work on one.
func (s *session) discardPending(ctx context.Context, source *volume) error {
	for _, name := range source.Pending {
		release, err := s.busy.claim(name)
		if err == nil {
			_, err = s.discardLeftover(ctx, name)
			release()
		}
		if err != nil {
			return fmt.Errorf("%s was not deleted, because its copy %s is unfinished: %w", source.handle(), name, err)
		}
	}
	return nil
}

// discardLeftover deletes the log of a name if it is a leftover, and returns whatever has the name
// afterwards. Its caller has claimed the name.
func (s *session) discardLeftover(ctx context.Context, name string) (volume, error) {
	v, err := s.lookUp(ctx, name)
	if err != nil || v.log.ID == 0 || v.isFinished() {
		return v, err
	}
	if is, err := s.isLeftover(ctx, v.log); err != nil || !is {
		return v, err
	}
	if err := s.awaitRest(ctx, v.log); err != nil {
		return v, err
	}

	abandoned := descriptor{Hidden: true, Abandoned: true, Created: time.Now().UTC()}
	if v.descriptor, err = describeOnce(ctx, s.client, v.log.ID, abandoned); err != nil || !v.Abandoned {
		return v, err
	}

	// The gate refuses this if anybody has opened the log since it was judged.
	if err := s.deleteLog(ctx, v.log); err != nil {
		return v, err
	}
	s.Logger.Info("deleted an unfinished log", "id", v.handle().String())
	return volume{}, nil
}

// isLeftover judges a log that no call has finished. It is none if somebody else has made, used,
// held or forked it.
func (s *session) isLeftover(ctx context.Context, log btrlog.LogInfo) (bool, error) {
	if !looksLikeOurs(log) {
		return false, nil
	}

	// Release 0.5.0 opens its forks under no name of its own. One without files is of no use to
	// anybody.
	if log.UserEpoch != 0 && log.Opener != makerName {
		if end, err := s.endOf(ctx, log); err != nil || end >= forkCheckpoint {
			return false, err
		}
	}

	_, err := own.DeleteLog(ctx, s.client, log, btrlog.Terms{DryRun: true}, mount.Format())
	if errors.Is(err, btrlog.ErrHeld) || errors.Is(err, mount.ErrHasForks) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	return true, s.client.CheckRights(ctx, log.Name, rightsToDelete)
}

// looksLikeOurs reports whether a log has the role and the mark that the controller gives.
func looksLikeOurs(log btrlog.LogInfo) bool {
	return log.Role == btrlog.Writable && log.Mark.Kind == mount.Kind
}

// awaitRest returns when nobody has worked on a log for a while. Another controller may be about
// to finish it.
func (s *session) awaitRest(ctx context.Context, log btrlog.LogInfo) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	// A log that was never opened counts as silent from the start. The clocks may differ.
	if err := retry.Sleep(ctx, min(mount.TakeoverAfter-time.Since(log.Created), mount.TakeoverAfter)); err != nil {
		return err
	}
	reader, err := s.client.OpenReader(ctx, log.Name)
	if err != nil {
		return err
	}
	last := time.Now().Add(2 * mount.TakeoverAfter)
	isSilent, err := own.AwaitSilence(ctx, reader, mount.TakeoverAfter, func(time.Duration) bool {
		return time.Now().Before(last)
	})
	if err != nil {
		return err
	}

	// The gate would notice a new user too, but only after the descriptor has hidden the log.
	now, err := s.client.Info(ctx, log.Name)
	if err == nil && (!isSilent || now.ID != log.ID || now.UserEpoch != log.UserEpoch) {
		return status.Errorf(codes.Aborted, "another program is at work on log %s; try again", log.Name)
	}
	return err
}

// checkAdoptable refuses a log that has an order's name and is no leftover. It lets only a complete
// and unused fork pass, as a controller of release 0.5.0 may have left it.
func (s *session) checkAdoptable(ctx context.Context, v, source *volume) error {
	if kind := v.log.Mark.Kind; kind != "" && kind != mount.Kind {
		return status.Errorf(codes.AlreadyExists, "log %s belongs to a program of kind %s", v.log.Name, kind)
	}
	if err := v.log.CheckWritable(); err != nil {
		return err
	}
	taken := status.Errorf(codes.AlreadyExists, "log %s exists, and somebody else has made, used or held it; "+
		"create the claim or the snapshot again, which gives it another name", v.log.Name)
	if source.log.ID == 0 || v.Abandoned || v.log.KeyRing != source.log.KeyRing {
		return taken
	}

	end, err := s.endOf(ctx, v.log)
	if err == nil && (end < forkCheckpoint || end > forkEnd) {
		return taken
	}
	return err
}
