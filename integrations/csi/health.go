package csi

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/btrlog/btrlog/integrations/mount"
)

const (
	// answerPatience is how long a daemon may take to say how it is.
	answerPatience = 5 * time.Second

	// These are the reasons on which the plugin acts.
	lostReason        = "VolumeLost" // its daemon has ended
	hangsReason       = "VolumeHangs"
	waitsReason       = "VolumeWaits"
	lostChangesReason = "VolumeLostChanges"
)

// questions has those that daemons have not answered yet. Each holds a thread until then, so a hung
// daemon must not get the same one twice. The zero value is ready to use.
type questions struct{ open sync.Map }

type question[T any] struct {
	answered chan struct{}
	answer   T
	err      error
}

var errNoAnswer = status.Error(codes.Unavailable, "the volume's daemon does not answer")

// ask calls put, unless an earlier call of the same key is still under way.
func ask[T any](ctx context.Context, all *questions, key string, put func() (T, error)) (answer T, _ error) {
	q := &question[T]{answered: make(chan struct{})}
	if earlier, isOpen := all.open.LoadOrStore(key, q); isOpen {
		q = earlier.(*question[T])
	} else {
		go func() {
			q.answer, q.err = put()
			all.open.Delete(key)
			close(q.answered)
		}()
	}

	ctx, cancel := context.WithTimeout(ctx, answerPatience)
	defer cancel()
	select {
	case <-q.answered:
		return q.answer, q.err
	case <-ctx.Done():
		return answer, errNoAnswer
	}
}

// condition is what is wrong with a volume. The zero value means that it is well.
type condition struct {
	kind            spec.VolumeHealthErrorType
	reason, message string
}

func inaccessible(reason, message string) condition {
	return condition{kind: spec.VolumeHealthErrorType_INACCESSIBLE, reason: reason, message: message}
}

func degraded(message string) condition {
	return condition{kind: spec.VolumeHealthErrorType_DEGRADED, reason: "VolumeDegraded", message: message}
}

// examine asks the daemon of a published volume.
func (n *node) examine(ctx context.Context, p *publication) condition {
	switch state, r, err := p.daemon(); {
	case err == nil && state == ended:
		return inaccessible(lostReason, r.why())
	case err == nil && r.isFlushing():
		return inaccessible(waitsReason, flushingMessage)
	}
	if b, err := p.binding(); err == nil && b != boundToOwn {
		return inaccessible("VolumeUnbound", "the pod's directory does not show the daemon's mount")
	}
	s, err := ask(ctx, &n.questions, p.path(mountDir), func() (mount.Status, error) {
		return mount.ReadStatus(context.Background(), p.path(mountDir))
	})
	switch {
	case err != nil:
		return inaccessible(hangsReason, status.Convert(err).Message())
	case !s.Serving:
		return inaccessible(waitsReason, "requests wait for a quorum of nodes, a quota or valid credentials")
	case s.FailedFile != "":
		return degraded("the file " + s.FailedFile + " has lost a write; expand the volume if it is full, " +
			"and replace the pod")
	case s.Waiting != "" || s.StoreError != "":
		return degraded(cmp.Or(s.StoreError, s.Waiting))
	case s.Stored != nil && s.Stored.Cramped:
		return degraded(fmt.Sprintf("the caches' disk leaves this one only %d MiB, so it is slow; free that disk",
			s.Stored.UsedBytes>>20))
	}
	return condition{}
}

func (n *node) NodeGetVolumeHealth(
	ctx context.Context, r *spec.NodeGetVolumeHealthRequest,
) (*spec.NodeGetVolumeHealthResponse, error) {
	if err := required("volume id", r.GetVolumeId()); err != nil {
		return nil, err
	}
	p, err := n.published(r.GetVolumeId(), r.GetVolumePublishPath())
	if err != nil {
		return nil, err
	}
	health := &spec.VolumeHealth{VolumeId: r.GetVolumeId()}
	if a := n.examine(ctx, p); a != (condition{}) {
		health.HealthStatuses = []*spec.VolumeHealth_VolumeHealthEntry{
			{Status: a.kind, Reason: a.reason, Message: a.message},
		}
	}
	return &spec.NodeGetVolumeHealthResponse{VolumeHealth: health}, nil
}

func (n *node) NodeGetVolumeStats(
	ctx context.Context, r *spec.NodeGetVolumeStatsRequest,
) (*spec.NodeGetVolumeStatsResponse, error) {
	if err := cmp.Or(required("volume id", r.GetVolumeId()), required("volume path", r.GetVolumePath())); err != nil {
		return nil, err
	}
	p, err := n.published(r.GetVolumeId(), r.GetVolumePath())
	if err != nil {
		return nil, err
	}
	stat, err := ask(ctx, &n.questions, p.Target+p.id(), func() (stat unix.Statfs_t, _ error) {
		err := unix.Statfs(p.Target, &stat)
		return stat, os.NewSyscallError("statfs", err)
	})
	if err != nil {
		return nil, err
	}
	block := int64(stat.Bsize)
	return &spec.NodeGetVolumeStatsResponse{Usage: []*spec.VolumeUsage{
		usage(spec.VolumeUsage_BYTES, int64(stat.Blocks)*block, int64(stat.Bavail)*block),
		usage(spec.VolumeUsage_INODES, int64(stat.Files), int64(stat.Ffree)),
	}}, nil
}

func usage(unit spec.VolumeUsage_Unit, total, free int64) *spec.VolumeUsage {
	return &spec.VolumeUsage{Unit: unit, Total: total, Available: free, Used: total - free}
}
