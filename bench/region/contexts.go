package main

import (
	"context"
	"log/slog"
	"os/exec"
	"path/filepath"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/dbhost"
	"github.com/btrlog/btrlog/internal/testkit/process"
)

// This file has the clients and the commands that know both regions.

// withContexts prepares btrlog with a configuration file in which each region has a context.
func (w *world) withContexts(args ...string) *exec.Cmd {
	cmd := exec.Command(w.btrlog, args...)
	cmd.Env = process.Environ("BTRLOG_CONFIG=" + filepath.Join(w.dir, "btrlog.conf"))
	return cmd
}

func (w *world) setContexts(ctx context.Context) error {
	for _, r := range w.regions() {
		_, err := r.finish(ctx, w.withContexts("context", "set", r.name, "--nodes", r.addresses()))
		if err != nil {
			return err
		}
	}
	return nil
}

// connectToBoth returns a client of this process that lists both clusters. The caller closes it.
func (w *world) connectToBoth(ctx context.Context) (*btrlog.Client, error) {
	cfg := btrlog.Config{Timeout: dbhost.Patience, Logger: slog.New(slog.DiscardHandler)}
	for _, r := range w.regions() {
		cfg.Clusters = append(cfg.Clusters, btrlog.Cluster{Name: r.name, Nodes: r.nodes.Addresses()})
	}
	return btrlog.Connect(ctx, cfg)
}

// regionOf returns the region that Client.Home has chosen.
func (w *world) regionOf(home *btrlog.Client) *region {
	if home.Cluster().Name == w.east.name {
		return w.east
	}
	return w.west
}
