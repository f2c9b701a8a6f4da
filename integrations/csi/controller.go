package csi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/btrlog/btrlog"
)

// workTimeout limits a call of the controller. The work goes on when its caller has stopped
// waiting, or a fork that takes longer than the caller waits would never finish.
const workTimeout = 30 * time.Minute

// Controller creates, expands and deletes volumes and snapshots.
type Controller struct {
	Cluster
	// SecretDir holds the credentials during a call, and should be in memory. CacheDir holds the
	// changes since a volume's last checkpoint while it is forked. Empty means os.TempDir.
	SecretDir, CacheDir string
	// Credentials, if not empty, is a directory with credentials that may read all volumes. They
	// serve only the listings that bring no Secret, as ListVolumes never does.
	Credentials string
	// Logger receives what the controller has done. Nil means slog.Default().
	Logger *slog.Logger
}

// controller serves the calls of a Controller.
type controller struct {
	spec.UnimplementedControllerServer
	Controller
	busy         busySet
	secretPrefix string // begins the names of its directories in SecretDir
}

// Server returns the controller's calls for a program that makes them itself, without [Serve].
func (cfg Controller) Server() (spec.ControllerServer, error) { return newController(cfg, "") }

// newController removes the credentials that a killed controller of the same socket has left.
func newController(cfg Controller, socket string) (*controller, error) {
	cfg.Logger = cmp.Or(cfg.Logger, slog.Default())
	cfg.SecretDir = cmp.Or(cfg.SecretDir, os.TempDir())
	c := &controller{Controller: cfg, secretPrefix: fmt.Sprintf("secret-%08x-", crc32.ChecksumIEEE([]byte(socket)))}
	entries, err := os.ReadDir(cfg.SecretDir)
	for _, entry := range entries {
		if strings.HasPrefix(entry.Name(), c.secretPrefix) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(cfg.SecretDir, entry.Name())))
		}
	}
	return c, err
}

// session is one call's access to the cluster, with the credentials of its Secret.
type session struct {
	*controller
	secret  secret
	dir     string
	cluster Cluster        // the controller's, until settle has chosen one of several
	client  *btrlog.Client // without keys
}

// with runs work unless another call about the same key is under way.
func (c *controller) with(
	ctx context.Context, key string, s secret, work func(context.Context, *session) error,
) error {
	if err := s.checkClusters(); err != nil {
		return err
	}
	release, err := c.busy.claim(key)
	if err != nil {
		return err
	}
	defer release()

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), workTimeout)
	defer cancel()

	dir, err := os.MkdirTemp(c.SecretDir, c.secretPrefix)
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }() // nothing can be done about a failure
	if err := s.store(dir); err != nil {
		return err
	}

	// The client reads its credentials from the directory, so it is closed before that goes.
	session := &session{controller: c, secret: s, dir: dir, cluster: c.Cluster}
	if session.client, err = session.connect(ctx, false); err != nil {
		return err
	}
	defer func() { _ = session.client.Close() }() // it has no writer
	return work(ctx, session)
}

// connect does not wait for the nodes as long as the work may take.
func (s *session) connect(ctx context.Context, encrypted bool) (*btrlog.Client, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return s.cluster.connect(ctx, s.dir, encrypted, s.Logger)
}

// lookUp returns whatever has a name. Its log has no id if there is none.
func (s *session) lookUp(ctx context.Context, name string) (v volume, err error) {
	v.log, err = s.client.Info(ctx, name)
	if errors.Is(err, btrlog.ErrNotFound) {
		return volume{}, nil
	}
	if err == nil {
		v.descriptor, err = readDescriptor(ctx, s.client, v.log.ID)
	}
	return v, err
}

// find returns a volume or a snapshot of the Secret's tenant. A log that the driver has not made
// passes for either.
func (s *session) find(ctx context.Context, id string, wanted kind) (volume, error) {
	h, isHandle := parseHandle(id)
	if s.secret.isForeign(h) {
		return volume{}, status.Errorf(codes.NotFound, "the Secret's tenant has no %s %q", wanted, id)
	}
	if isHandle {
		if err := s.settle(ctx, h.name); err != nil {
			return volume{}, err
		}
	}
	v, err := findVolume(ctx, s.client, id)
	if err == nil && v.Version != 0 && v.kind() != wanted {
		return volume{}, status.Errorf(codes.NotFound, "%s is a %s, and no %s", id, v.kind(), wanted)
	}
	return v, err
}

func (c *controller) ControllerGetCapabilities(
	ctx context.Context, _ *spec.ControllerGetCapabilitiesRequest,
) (*spec.ControllerGetCapabilitiesResponse, error) {
	calls := []spec.ControllerServiceCapability_RPC_Type{
		spec.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME,
		spec.ControllerServiceCapability_RPC_CREATE_DELETE_SNAPSHOT,
		spec.ControllerServiceCapability_RPC_CLONE_VOLUME,
		spec.ControllerServiceCapability_RPC_EXPAND_VOLUME,
		spec.ControllerServiceCapability_RPC_LIST_SNAPSHOTS,
	}
	if c.listsWithoutSecret(ctx) {
		calls = append(calls, spec.ControllerServiceCapability_RPC_LIST_VOLUMES)
	}
	reply := new(spec.ControllerGetCapabilitiesResponse)
	for _, rpc := range calls {
		reply.Capabilities = append(reply.Capabilities, &spec.ControllerServiceCapability{
			Type: &spec.ControllerServiceCapability_Rpc{Rpc: &spec.ControllerServiceCapability_RPC{Type: rpc}},
		})
	}
	return reply, nil
}

func (c *controller) CreateVolume(
	ctx context.Context, r *spec.CreateVolumeRequest,
) (*spec.CreateVolumeResponse, error) {
	if err := cmp.Or(required("name", r.GetName()), checkCapabilities(r.GetVolumeCapabilities()...)); err != nil {
		return nil, err
	}
	if len(r.GetMutableParameters()) > 0 {
		return nil, invalid("a volume takes no VolumeAttributesClass")
	}
	class, err := parseClass(r.GetParameters())
	if err != nil {
		return nil, err
	}
	from := r.GetVolumeContentSource()
	o := order{
		name:     logName(secret(r.GetSecrets()).prefix(), "pvc", r.GetName()),
		class:    &class,
		capacity: r.GetCapacityRange(),
		source:   cmp.Or(from.GetSnapshot().GetSnapshotId(), from.GetVolume().GetVolumeId()),
	}
	if from.GetSnapshot() != nil {
		o.sourceKind = snapshotKind
	}
	if from != nil && o.source == "" {
		return nil, invalid("the volume's source has no id")
	}
	v, err := c.create(ctx, r.GetSecrets(), o)
	if err != nil {
		return nil, err
	}
	return &spec.CreateVolumeResponse{Volume: &spec.Volume{
		VolumeId:      v.handle().String(),
		CapacityBytes: v.Capacity,
		ContentSource: from,
		VolumeContext: attributesFor(r.GetParameters()),
	}}, nil
}

func (c *controller) CreateSnapshot(
	ctx context.Context, r *spec.CreateSnapshotRequest,
) (*spec.CreateSnapshotResponse, error) {
	if err := cmp.Or(required("name", r.GetName()), required("source volume", r.GetSourceVolumeId())); err != nil {
		return nil, err
	}
	o := order{name: logName(secret(r.GetSecrets()).prefix(), "snapshot", r.GetName()), source: r.GetSourceVolumeId()}
	v, err := c.create(ctx, r.GetSecrets(), o)
	if err != nil {
		return nil, err
	}
	return &spec.CreateSnapshotResponse{Snapshot: v.asSnapshot()}, nil
}

func (v *volume) asSnapshot() *spec.Snapshot {
	return &spec.Snapshot{
		SnapshotId:     v.handle().String(),
		SourceVolumeId: v.Source,
		SizeBytes:      v.Capacity,
		CreationTime:   timestamppb.New(cmp.Or(v.Created, v.log.Created)),
		ReadyToUse:     true,
	}
}

func (c *controller) create(ctx context.Context, secrets secret, o order) (v volume, err error) {
	err = c.with(ctx, o.name, secrets, func(ctx context.Context, s *session) (err error) {
		v, err = s.create(ctx, o)
		return err
	})
	return v, err
}

func (c *controller) DeleteVolume(
	ctx context.Context, r *spec.DeleteVolumeRequest,
) (*spec.DeleteVolumeResponse, error) {
	return &spec.DeleteVolumeResponse{}, c.delete(ctx, r.GetSecrets(), r.GetVolumeId(), volumeKind)
}

func (c *controller) DeleteSnapshot(
	ctx context.Context, r *spec.DeleteSnapshotRequest,
) (*spec.DeleteSnapshotResponse, error) {
	return &spec.DeleteSnapshotResponse{}, c.delete(ctx, r.GetSecrets(), r.GetSnapshotId(), snapshotKind)
}

func (c *controller) delete(ctx context.Context, secrets secret, id string, k kind) error {
	h, ok := parseHandle(id)
	if !ok || secrets.isForeign(h) {
		return required("id", id) // any other names nothing that could be deleted
	}
	return c.with(ctx, h.name, secrets, func(ctx context.Context, s *session) error {
		return s.deleteAtHome(ctx, h, k)
	})
}

func (c *controller) ControllerExpandVolume(
	ctx context.Context, r *spec.ControllerExpandVolumeRequest,
) (*spec.ControllerExpandVolumeResponse, error) {
	if err := required("volume id", r.GetVolumeId()); err != nil {
		return nil, err
	}
	if r.GetCapacityRange() == nil {
		return nil, invalid("the request has no capacity")
	}
	size, err := capacityFor(r.GetCapacityRange(), 0)
	if err != nil {
		return nil, err
	}

	reply := &spec.ControllerExpandVolumeResponse{NodeExpansionRequired: true}
	return reply, c.with(ctx, r.GetVolumeId(), r.GetSecrets(), func(ctx context.Context, s *session) error {
		v, err := s.find(ctx, r.GetVolumeId(), volumeKind)
		if err != nil {
			return err
		}
		if v.Version == 0 {
			return status.Error(codes.FailedPrecondition,
				"the driver has not created this volume; mount its log once with a higher --max-size")
		}
		if err := v.log.CheckWritable(); err != nil { // the mirror would undo the change
			return err
		}

		d, err := updateDescriptor(ctx, s.client, v.log.ID, func(d *descriptor) bool {
			grows := d.Version != 0 && d.Capacity < size
			d.Capacity = max(d.Capacity, size)
			return grows
		})
		reply.CapacityBytes = d.Capacity
		return err
	})
}

func (c *controller) ValidateVolumeCapabilities(
	ctx context.Context, r *spec.ValidateVolumeCapabilitiesRequest,
) (*spec.ValidateVolumeCapabilitiesResponse, error) {
	if err := required("volume id", r.GetVolumeId()); err != nil {
		return nil, err
	}
	if len(r.GetVolumeCapabilities()) == 0 {
		return nil, checkCapabilities()
	}
	err := c.with(ctx, r.GetVolumeId(), r.GetSecrets(), func(ctx context.Context, s *session) error {
		_, err := s.find(ctx, r.GetVolumeId(), volumeKind)
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, capability := range r.GetVolumeCapabilities() {
		if why := unsupported(capability); why != "" {
			return &spec.ValidateVolumeCapabilitiesResponse{Message: why}, nil
		}
	}
	confirmed := &spec.ValidateVolumeCapabilitiesResponse_Confirmed{VolumeCapabilities: r.GetVolumeCapabilities()}
	return &spec.ValidateVolumeCapabilitiesResponse{Confirmed: confirmed}, nil
}

// isGone reports whether the deletion of a log is on record. A log that is merely missing may come
// back with its bucket, so its objects must stay.
func isGone(log btrlog.LogInfo, err error, h handle) bool {
	return errors.Is(err, btrlog.ErrDeleted) || err == nil && h.id != 0 && log.ID != h.id
}
