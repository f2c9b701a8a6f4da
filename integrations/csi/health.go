package csi

import (
	"cmp"
	"context"
	"os"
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
	// lostReason is that of a volume whose daemon has ended.
	lostReason = "VolumeLost"
)

// ailment is what is wrong with a volume. The zero value means that it is well.
type ailment struct {
	kind            spec.VolumeHealthErrorType
	reason, message string
}

func inaccessible(reason, message string) ailment {
	return ailment{kind: spec.VolumeHealthErrorType_INACCESSIBLE, reason: reason, message: message}
}

// examine asks the daemon of a published volume.
func (p *publication) examine(ctx context.Context) ailment {
	if state, r, err := p.daemon(); err == nil && state == ended {
		return inaccessible(lostReason, r.why())
	}
	ctx, cancel := context.WithTimeout(ctx, answerPatience)
	defer cancel()
	switch s, err := mount.ReadStatus(ctx, p.path(mountDir)); {
	case err != nil:
		return inaccessible("VolumeHangs", err.Error())
	case !s.Serving:
		return inaccessible("VolumeWaits", "requests wait for a quorum of nodes, a quota or valid credentials")
	case s.Waiting != "" || s.StoreError != "":
		return ailment{
			kind:    spec.VolumeHealthErrorType_DEGRADED,
			reason:  "VolumeDegraded",
			message: cmp.Or(s.StoreError, s.Waiting),
		}
	}
	return ailment{}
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
	if a := p.examine(ctx); a != (ailment{}) {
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
	var stat unix.Statfs_t
	answered := make(chan error, 1)
	go func() { answered <- os.NewSyscallError("statfs", unix.Statfs(p.Target, &stat)) }()
	ctx, cancel := context.WithTimeout(ctx, answerPatience)
	defer cancel()
	select {
	case err = <-answered:
	case <-ctx.Done():
		err = status.Error(codes.Unavailable, "the volume's daemon does not answer")
	}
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
