package region

import (
	"context"
	"log/slog"
	"os/exec"
	"path/filepath"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/rig/dbhost"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// This file has the clients and the commands that know both regions.

// withContexts prepares btrlog with a configuration file in which each region has a context.
func (rig *Rig) withContexts(args ...string) *exec.Cmd {
	cmd := exec.Command(rig.btrlog, args...)
	cmd.Env = process.Environ("BTRLOG_CONFIG=" + filepath.Join(rig.dir, "btrlog.conf"))
	return cmd
}

func (rig *Rig) setContexts(ctx context.Context) error {
	for _, r := range rig.regions() {
		_, err := r.finish(ctx, rig.withContexts("context", "set", r.name, "--nodes", r.Addresses()))
		if err != nil {
			return err
		}
	}
	return nil
}

// connectToBoth returns a client of this process that lists both clusters. The caller closes it.
func (rig *Rig) connectToBoth(ctx context.Context) (*btrlog.Client, error) {
	cfg := btrlog.Config{Timeout: dbhost.Patience, Logger: slog.New(slog.DiscardHandler)}
	for _, r := range rig.regions() {
		cfg.Clusters = append(cfg.Clusters, btrlog.Cluster{Name: r.name, Nodes: r.Nodes.Addresses()})
	}
	return btrlog.Connect(ctx, cfg)
}

// regionOf returns the region that Client.Home has chosen.
func (rig *Rig) regionOf(home *btrlog.Client) *Region {
	if home.Cluster().Name == rig.East.name {
		return rig.East
	}
	return rig.West
}
