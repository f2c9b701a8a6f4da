package csi

import (
	"context"
	"crypto/rand"
	"os"
	"path/filepath"
	"strings"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mount"
)

const (
	// tokenPrefix and the name of a log make the token of the page that follows that log.
	tokenPrefix = "after:"
	// probeTimeout limits the question whether the cluster needs credentials.
	probeTimeout = 2 * time.Second
)

// listing is one page of a list.
type listing struct {
	token string
	most  int32 // 0 for all
	has   func(*volume) bool

	found []volume
	next  string
}

// listsWithoutSecret reports whether the controller has credentials of its own, or needs none.
func (c *controller) listsWithoutSecret(ctx context.Context) bool {
	if c.Credentials != "" {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	client, err := btrlog.Connect(ctx, btrlog.Config{Nodes: c.Nodes, Logger: c.Logger})
	return err == nil && client.Close() == nil
}

// reading runs work beside all other calls, with the call's Secret or else the controller's own.
func (c *controller) reading(ctx context.Context, s secret, work func(context.Context, *session) error) error {
	if len(s) == 0 && c.Credentials != "" {
		s = secret{}
		for _, name := range append([]string{tenantKey}, credentialFiles...) {
			content, _ := os.ReadFile(filepath.Join(c.Credentials, name)) // the client names a missing one
			s[name] = string(content)
		}
	}
	return c.with(ctx, rand.Text(), s, func(_ context.Context, s *session) error { return work(ctx, s) })
}

// list leaves out what is unfinished or deleted, and the copies of another region's logs.
func (s *session) list(ctx context.Context, l *listing) error {
	after, ours := strings.CutPrefix(l.token, tokenPrefix)
	switch {
	case l.most < 0:
		return invalid("the number of entries must not be negative")
	case l.token != "" && !ours:
		return status.Errorf(codes.Aborted, "the token %q is not from this driver; begin the list again", l.token)
	}

	for log, err := range s.client.Logs(ctx, s.secret.prefix()) {
		if err != nil {
			return err
		}
		mayBeOurs := log.Mark.Kind == mount.Kind || log.Mark.Kind == ""
		if log.Name <= after || !mayBeOurs || log.Role != btrlog.Writable {
			continue
		}
		home, err := s.client.Home(ctx, log.Name)
		if err != nil {
			return err
		}
		v := volume{log: log}
		if v.descriptor, err = readDescriptor(ctx, home, log.ID); err != nil {
			return err
		}
		if v.Version == 0 || v.Hidden || !l.has(&v) {
			continue
		}
		if l.most != 0 && len(l.found) == int(l.most) {
			l.next = tokenPrefix + l.found[len(l.found)-1].log.Name
			return nil
		}
		l.found = append(l.found, v)
	}
	return nil
}

func (c *controller) ListVolumes(ctx context.Context, r *spec.ListVolumesRequest) (*spec.ListVolumesResponse, error) {
	l := &listing{token: r.GetStartingToken(), most: r.GetMaxEntries()}
	l.has = func(v *volume) bool { return !v.Snapshot }
	err := c.reading(ctx, nil, func(ctx context.Context, s *session) error { return s.list(ctx, l) })
	if err != nil {
		return nil, err
	}

	reply := &spec.ListVolumesResponse{NextToken: l.next}
	for _, v := range l.found {
		entry := &spec.Volume{VolumeId: v.handle().String(), CapacityBytes: v.Capacity}
		reply.Entries = append(reply.Entries, &spec.ListVolumesResponse_Entry{Volume: entry})
	}
	return reply, nil
}

// ListSnapshots lets Kubernetes check the handle of a snapshot that a person has described.
func (c *controller) ListSnapshots(
	ctx context.Context, r *spec.ListSnapshotsRequest,
) (*spec.ListSnapshotsResponse, error) {
	l := &listing{token: r.GetStartingToken(), most: r.GetMaxEntries()}
	source := r.GetSourceVolumeId()
	l.has = func(v *volume) bool { return (v.Snapshot || v.Version == 0) && (source == "" || v.Source == source) }
	err := c.reading(ctx, r.GetSecrets(), func(ctx context.Context, s *session) error {
		if r.GetSnapshotId() == "" {
			return s.list(ctx, l)
		}
		v, err := s.find(ctx, r.GetSnapshotId(), snapshotKind)
		if err == nil && l.has(&v) {
			l.found = append(l.found, v)
		}
		if status.Code(err) == codes.NotFound {
			return nil
		}
		return err
	})
	if err != nil {
		return nil, err
	}

	reply := &spec.ListSnapshotsResponse{NextToken: l.next}
	for _, v := range l.found {
		reply.Entries = append(reply.Entries, &spec.ListSnapshotsResponse_Entry{Snapshot: v.asSnapshot()})
	}
	return reply, nil
}
