package csi

// A class's Secret may list further clusters, to which a mirror can move its volumes. They are not
// parameters of the class, because the calls that delete or expand a volume bring only the Secret.

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/input"
)

const (
	// clusterPrefix begins the keys of a further cluster, cluster.NAME.FILE, and its directory's
	// name.
	clusterPrefix = "cluster."
	nodesFile     = "nodes"
	// localCluster is the name of the driver's own cluster among several.
	localCluster = "local"
)

var clusterFiles = append(slices.Clone(credentialFiles), nodesFile)

// clusterOf returns the name of the further cluster that a Secret's key describes, or "".
func clusterOf(key string) string {
	rest, hasPrefix := strings.CutPrefix(key, clusterPrefix)
	for _, file := range clusterFiles {
		if name, found := strings.CutSuffix(rest, "."+file); hasPrefix && found && plainName.MatchString(name) {
			return name
		}
	}
	return ""
}

// checkClusters does not answer with InvalidArgument, after which Kubernetes would not try again.
func (s secret) checkClusters() error {
	for _, key := range slices.Sorted(maps.Keys(s)) {
		switch name := clusterOf(key); {
		case !strings.HasPrefix(key, clusterPrefix):
		case name == "":
			return status.Errorf(codes.FailedPrecondition,
				"the Secret has the unknown key %q; write cluster.NAME. and one of %s", key,
				strings.Join(clusterFiles, ", "))
		case name == localCluster:
			return status.Errorf(codes.FailedPrecondition,
				"the Secret has the key %q, but %q is the driver's own cluster; list only the others", key, name)
		case s.text(clusterPrefix+name+"."+nodesFile) == "":
			return status.Errorf(codes.FailedPrecondition, "the Secret has the key %q, but not cluster.%s.nodes",
				key, name)
		}
	}
	return nil
}

// storedClusters returns the further clusters that a directory has ever had, in the order of their
// names.
func storedClusters(dir string) (names []string, _ error) {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		if name, found := strings.CutPrefix(entry.Name(), clusterPrefix); found {
			names = append(names, name)
		}
	}
	return names, err
}

// storeClusters also empties the directories of the clusters that the Secret no longer lists.
func (s secret) storeClusters(dir string) error {
	names, err := storedClusters(dir)
	if err != nil {
		return err
	}
	for key := range s {
		if name := clusterOf(key); name != "" && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}

	for _, name := range names {
		folder := clusterPrefix + name
		if err := s.storeFiles(filepath.Join(dir, folder), folder+".", clusterFiles); err != nil {
			return err
		}
	}
	return nil
}

// listed returns the driver's cluster, and then the further ones of a stored Secret. One without
// credentials of its own gets those of the first.
func (c Cluster) listed(dir string) ([]btrlog.Cluster, error) {
	local := btrlog.Cluster{Name: localCluster, Nodes: c.Nodes}
	if exists(filepath.Join(dir, credentialFiles[0])) {
		local.Credentials.Dir = dir
	}
	names, err := storedClusters(dir)
	if err != nil {
		return nil, err
	}

	all := []btrlog.Cluster{local}
	for _, name := range names {
		own := filepath.Join(dir, clusterPrefix+name)
		nodes, err := input.ReadFile(filepath.Join(own, nodesFile))
		if errors.Is(err, os.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		further := btrlog.Cluster{Name: name, Credentials: local.Credentials}
		further.Nodes = strings.Fields(strings.ReplaceAll(string(nodes), ",", " "))
		if exists(filepath.Join(own, credentialFiles[0])) {
			further.Credentials.Dir = own
		}
		all = append(all, further)
	}

	if c.only != "" {
		all = slices.DeleteFunc(all, func(other btrlog.Cluster) bool { return other.Name != c.only })
	}
	return all, nil
}

// connectToHome returns a client, without keys, of the one cluster that may write a volume.
func (c Cluster) connectToHome(ctx context.Context, dir, id string, logger *slog.Logger) (*btrlog.Client, error) {
	client, err := c.connect(ctx, dir, false, logger)
	h, isHandle := parseHandle(id)
	if err != nil || !isHandle { // findVolume refuses such an id
		return client, err
	}
	home, err := client.Home(ctx, h.name)
	if err != nil {
		_ = client.Close() // it has only read
	}
	return home, err
}

// settle gives the rest of a call to one cluster: the home of the first of these logs that exists,
// or else the cluster in which the first of them would be created.
func (s *session) settle(ctx context.Context, names ...string) error {
	if !s.client.HasSeveralClusters() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	chosen := names[0]
	for _, name := range names {
		_, err := s.client.Info(ctx, name)
		if err == nil {
			chosen = name
			break
		}
		if !errors.Is(err, btrlog.ErrNotFound) {
			return err
		}
	}

	home, err := s.client.Home(ctx, chosen)
	if err != nil {
		return err
	}
	s.client = home
	s.cluster.only = home.Cluster().Name
	return nil
}

// deleteAtHome looks in every cluster for what an earlier call has left, because a deleted log has
// no home.
func (s *session) deleteAtHome(ctx context.Context, h handle, k kind) error {
	if s.client.HasSeveralClusters() {
		if _, err := s.client.Info(ctx, h.name); errors.Is(err, btrlog.ErrNotFound) {
			return s.finishDeletion(ctx, h)
		}
	}
	if err := s.settle(ctx, h.name); err != nil {
		return err
	}
	return s.delete(ctx, h, k)
}

func (s *session) finishDeletion(ctx context.Context, h handle) error {
	all, err := s.cluster.listed(s.dir)
	if err != nil || h.id == 0 {
		return err
	}
	for _, cluster := range all {
		there := *s
		there.cluster.only = cluster.Name
		if there.client, err = there.connect(ctx, false); errors.Is(err, btrlog.ErrUnavailable) {
			continue // the log would not count as missing unless a promotion had replaced this cluster
		}
		if err != nil {
			return err
		}
		if err := errors.Join(there.removeIfDeleted(ctx, h), there.client.Close()); err != nil {
			return err
		}
	}
	return nil
}

// removeIfDeleted asks by name first. A cluster that never had a log denies a tenant its id.
func (s *session) removeIfDeleted(ctx context.Context, h handle) error {
	log, err := s.client.Info(ctx, h.name)
	switch {
	case isGone(log, err, h):
		return s.removeIfHidden(ctx, h)
	case errors.Is(err, btrlog.ErrNotFound):
		return nil
	}
	return err
}
