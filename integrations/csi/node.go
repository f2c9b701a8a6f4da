package csi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/btrlog/btrlog/integrations/mount"
	"github.com/btrlog/btrlog/internal/base/retry"
)

const (
	// pollEvery is how often a call looks at the daemon for which it waits.
	pollEvery = 25 * time.Millisecond
	// startPatience is how long one call waits for a daemon. A kubelet waits for two minutes.
	startPatience = 100 * time.Second
)

// Node mounts volumes for the pods of one machine. It needs the capability CAP_SYS_ADMIN.
type Node struct {
	Cluster
	// Machine is the name of the machine in Kubernetes.
	Machine string
	// Dir holds the volumes' mounts and credentials. It should be in memory, and its mounts must be
	// shared with the machine.
	Dir   string
	Cache Cache
	// Daemons starts the volumes' daemons.
	Daemons Daemons
	// Logger receives what the node has done. Nil means slog.Default().
	Logger *slog.Logger
}

// Cache describes the local cache of each volume, as the fields of [mount.Config] do.
type Cache struct {
	Dir      string `json:"dir"`
	Bytes    int64  `json:"bytes"`
	KeepFree int    `json:"keep_free"`
}

// node serves the calls of a Node.
type node struct {
	spec.UnimplementedNodeServer
	Node
	busy      busySet
	questions questions
}

func newNode(cfg Node) (*node, error) {
	cfg.Logger = cmp.Or(cfg.Logger, slog.Default())
	if cfg.Machine == "" || cfg.Daemons == nil || !filepath.IsAbs(cfg.Dir) {
		return nil, errors.New("a node needs its machine's name, a way to start daemons, and an absolute directory")
	}
	if err := (&mount.Config{CacheSize: &cfg.Cache.Bytes, KeepFree: cfg.Cache.KeepFree}).Check(); err != nil {
		return nil, err
	}
	// An existing directory keeps its mode. Each publication has a private one below it.
	return &node{Node: cfg}, os.MkdirAll(cfg.Dir, 0o700)
}

func (n *node) NodeGetInfo(context.Context, *spec.NodeGetInfoRequest) (*spec.NodeGetInfoResponse, error) {
	return &spec.NodeGetInfoResponse{NodeId: n.Machine}, nil
}

// NodeGetCapabilities leaves out staging. A kubelet stages a volume once for all pods of its
// machine, and so would give the replacement of a pod the mount that has died.
func (n *node) NodeGetCapabilities(
	context.Context, *spec.NodeGetCapabilitiesRequest,
) (*spec.NodeGetCapabilitiesResponse, error) {
	reply := new(spec.NodeGetCapabilitiesResponse)
	for _, rpc := range []spec.NodeServiceCapability_RPC_Type{
		spec.NodeServiceCapability_RPC_GET_VOLUME_STATS,
		spec.NodeServiceCapability_RPC_GET_VOLUME_HEALTH,
		spec.NodeServiceCapability_RPC_EXPAND_VOLUME,
		spec.NodeServiceCapability_RPC_VOLUME_MOUNT_GROUP,
	} {
		reply.Capabilities = append(reply.Capabilities, &spec.NodeServiceCapability{
			Type: &spec.NodeServiceCapability_Rpc{Rpc: &spec.NodeServiceCapability_RPC{Type: rpc}},
		})
	}
	return reply, nil
}

// NodePublishVolume is repeated by the kubelet for as long as the pod runs, with the Secret as it
// is then. That renews the daemon's credentials.
func (n *node) NodePublishVolume(
	ctx context.Context, r *spec.NodePublishVolumeRequest,
) (*spec.NodePublishVolumeResponse, error) {
	wanted, err := n.publicationFor(r)
	if err != nil {
		return nil, err
	}
	release, err := n.claim(ctx, wanted.Volume)
	if err != nil {
		return nil, err
	}
	defer release()

	p, err := n.admit(ctx, wanted)
	if err != nil {
		return nil, err
	}

	// The Secret is stored before both of the next steps: a new daemon connects with it, and a
	// running one gets renewed credentials in no other way.
	if err := secret(r.GetSecrets()).store(p.path(secretDir)); err != nil {
		return nil, err
	}

	if done, err := p.isPublished(); err != nil || done {
		return &spec.NodePublishVolumeResponse{}, err
	}
	// This comes so late because a mistake in the Secret must not cost a running pod its mount.
	if err := secret(r.GetSecrets()).checkClusters(); err != nil {
		return nil, errors.Join(err, n.remove(ctx, p))
	}
	return &spec.NodePublishVolumeResponse{}, n.publish(ctx, p)
}

// isPublished is true even if the daemon has died. After an error, the kubelet would tear down the
// pod's mount.
func (p *publication) isPublished() (bool, error) {
	b, err := p.binding()
	if err != nil || b == unbound || !p.has(publishedFile) {
		return false, err
	}
	source, err := deviceAt(p.path(mountDir))
	return b == boundToOwn || source == "", err
}

// claim waits briefly, because a refused pod's attempts must not fail the calls for a running one.
func (n *node) claim(ctx context.Context, volume string) (release func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	for {
		release, err = n.busy.claim(dirPrefix(volume))
		if err == nil {
			return release, nil
		}
		if retry.Sleep(ctx, pollEvery) != nil {
			return nil, status.Errorf(codes.Aborted, "an earlier call about volume %s is still under way", volume)
		}
	}
}

func (n *node) publicationFor(r *spec.NodePublishVolumeRequest) (*publication, error) {
	err := cmp.Or(required("volume id", r.GetVolumeId()), required("target path", r.GetTargetPath()),
		checkCapabilities(r.GetVolumeCapability()))
	if err != nil {
		return nil, err
	}
	about := r.GetVolumeContext()
	files := r.GetVolumeCapability().GetMount()
	p := &publication{
		Volume:   r.GetVolumeId(),
		Target:   filepath.Clean(r.GetTargetPath()),
		ReadOnly: r.GetReadonly() || slices.Contains(files.GetMountFlags(), "ro"),
		NoExec:   slices.Contains(files.GetMountFlags(), "noexec"),
		Pod: pod{
			Namespace: about[kubernetesKeys+"pod.namespace"],
			Name:      about[kubernetesKeys+"pod.name"],
			UID:       about[kubernetesKeys+"pod.uid"],
		},
		Machine: n.Machine,
		Cluster: n.Cluster,
		Cache:   n.Cache,
	}
	if p.PageCache, err = pageCacheIn(about); err != nil {
		return nil, invalid("the PersistentVolume has the attribute %s: %q; %v", pageCacheKey, about[pageCacheKey], err)
	}
	if text := files.GetVolumeMountGroup(); text != "" {
		group, err := strconv.ParseUint(text, 10, 31)
		if err != nil {
			return nil, invalid("the group %q is no number", text)
		}
		p.Group = new(int)
		*p.Group = int(group)
	}
	switch {
	case !filepath.IsAbs(p.Target):
		return nil, invalid("the target path %q is not absolute", p.Target)
	case about[kubernetesKeys+"ephemeral"] == "true": // the pod's author would choose the log
		return nil, invalid("a pod cannot name a volume itself; use a PersistentVolumeClaim")
	}
	return p, nil
}

// admit returns the volume's publication on this machine, which it creates if there is none.
func (n *node) admit(ctx context.Context, wanted *publication) (*publication, error) {
	found, err := publications(n.Dir, dirPrefix(wanted.Volume))
	if err != nil {
		return nil, err
	}
	for _, p := range found {
		switch {
		case p.Volume == "" || p.has(stopFile): // an earlier call has not finished its removal
			if err := n.remove(ctx, p); err != nil {
				return nil, err
			}
		case p.Target != wanted.Target:
			return nil, status.Errorf(codes.FailedPrecondition,
				"the volume has one writer, and %v on this machine still has it", p.Pod)
		case p.ReadOnly != wanted.ReadOnly || p.Volume != wanted.Volume:
			return nil, status.Error(codes.AlreadyExists, "the volume is published at that path in another way")
		default:
			return p, nil
		}
	}
	return wanted, wanted.create(n.Dir)
}

// publish waits for the daemon, and binds its mount. If the call ends first, the daemon goes on
// with its replay, and the next call finds it.
func (n *node) publish(ctx context.Context, p *publication) error {
	// This tells the watcher that somebody still waits, or it would end a daemon with a long
	// replay.
	if err := p.write(askedFile, nil); err != nil {
		return err
	}
	if !p.has(reportFile) {
		if err := n.Daemons.start(ctx, p); err != nil {
			return fmt.Errorf("starting the volume's daemon: %w", err)
		}
	}

	// The publication counts as in use only after the bind, because the watcher deletes the pod of
	// such a one if its daemon ends. After a crash in between, the next call finds the bind in
	// place.
	err := n.awaitDaemon(ctx, p)
	if err == nil {
		err = p.bind()
	}
	if err == nil {
		n.Logger.Info("published", "volume", p.Volume, "pod", p.Pod.Name)
		return p.write(publishedFile, nil)
	}

	if status.Code(err) == codes.DeadlineExceeded {
		return err
	}

	// After most errors the kubelet does not unpublish, so nothing may be left.
	if failed := n.remove(ctx, p); failed != nil {
		return fmt.Errorf("%s; then: %w", status.Convert(err).Message(), failed)
	}
	return err
}

func (n *node) awaitDaemon(ctx context.Context, p *publication) error {
	ctx, cancel := context.WithTimeout(ctx, startPatience)
	defer cancel()
	var doing, told string
	for next := time.Now().Add(tellEvery / 2); ; {
		state, r, err := p.daemon()
		switch {
		case err != nil:
			return err
		case state == serving:
			return nil
		case state == ended:
			return status.Error(cmp.Or(codes.Code(r.Code), codes.Internal), r.why())
		}
		doing = cmp.Or(r.Message, doing, "its daemon has not started yet")
		if time.Now().After(next) {
			next = time.Now().Add(tellEvery / 2)
			// The kubelet unpublishes only after this call, by when the daemon may have the volume.
			if n.Daemons.user(ctx, p) != userLives {
				return status.Errorf(codes.FailedPrecondition, "%v was deleted", p.Pod)
			}
			if state == notStarted {
				if doing, err = n.Daemons.whyNotStarted(ctx, p); err != nil {
					return err
				}
			}
			if doing != told {
				n.Daemons.tell(ctx, p, event{reason: "VolumeStarting", message: doing})
				told = doing
			}
		}
		if retry.Sleep(ctx, pollEvery) != nil {
			return status.Errorf(codes.DeadlineExceeded, "the volume is not ready yet: %s", doing)
		}
	}
}

func (n *node) NodeUnpublishVolume(
	ctx context.Context, r *spec.NodeUnpublishVolumeRequest,
) (*spec.NodeUnpublishVolumeResponse, error) {
	if err := cmp.Or(required("volume id", r.GetVolumeId()), required("target path", r.GetTargetPath())); err != nil {
		return nil, err
	}
	release, err := n.claim(ctx, r.GetVolumeId())
	if err != nil {
		return nil, err
	}
	defer release()

	target := filepath.Clean(r.GetTargetPath())
	found, err := publications(n.Dir, dirPrefix(r.GetVolumeId()))
	if err != nil {
		return nil, err
	}
	for _, p := range found {
		if p.Target == target || p.Volume == "" {
			if err := n.remove(ctx, p); err != nil {
				return nil, err
			}
			n.Logger.Info("unpublished", "volume", r.GetVolumeId(), "pod", p.Pod.Name)
		}
	}

	// The machine's restart leaves the target, and no publication.
	return &spec.NodeUnpublishVolumeResponse{}, detach(target)
}

// published returns the publication of a volume at a path. An empty path means any.
func (n *node) published(volume, path string) (*publication, error) {
	found, err := publications(n.Dir, dirPrefix(volume))
	if err != nil {
		return nil, err
	}
	for _, p := range found {
		if p.Volume == volume && (path == "" || p.Target == filepath.Clean(path)) && p.has(publishedFile) {
			return p, nil
		}
	}
	return nil, status.Errorf(codes.NotFound, "volume %s is not published at %q", volume, path)
}

func (n *node) NodeExpandVolume(
	ctx context.Context, r *spec.NodeExpandVolumeRequest,
) (*spec.NodeExpandVolumeResponse, error) {
	if err := cmp.Or(required("volume id", r.GetVolumeId()), required("volume path", r.GetVolumePath())); err != nil {
		return nil, err
	}
	release, err := n.claim(ctx, r.GetVolumeId())
	if err != nil {
		return nil, err
	}
	defer release()

	p, err := n.published(r.GetVolumeId(), r.GetVolumePath())
	if err != nil {
		return nil, err
	}
	size := r.GetCapacityRange().GetRequiredBytes()
	if _, err := capacityFor(r.GetCapacityRange(), 0); err != nil {
		return nil, err
	}

	// The request is a file, so the daemon takes it even if this call ends first. A late repeat of
	// an earlier call must not lower it.
	if err := p.write(capacityFile, max(size, p.capacity())); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	for {
		state, report, err := p.daemon()
		if err != nil || report.Capacity >= size {
			return &spec.NodeExpandVolumeResponse{CapacityBytes: report.Capacity}, err
		}
		if state == ended || retry.Sleep(ctx, pollEvery) != nil {
			return nil, status.Error(codes.Unavailable, "the volume's daemon has not taken the new size")
		}
	}
}
