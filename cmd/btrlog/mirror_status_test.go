package main_test

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// The test stores the report itself, like a mirror that has died since.
func TestAMonitorSeesAMirrorThatHasStopped(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c := mustCluster(t, dir, "--secure")
	cfg := btrlog.Config{StoreURL: c.Store, Timeout: wait.Patience}
	cfg.Credentials.Dir = filepath.Join(dir, "ca", "admin")
	client, err := btrlog.Connect(t.Context(), cfg)
	noError(t, err)
	defer func() { noError(t, client.Close()) }()
	catalog, err := cli.OpenCatalog(client)
	noError(t, err)
	own, err := client.As(btrlog.Mark{Kind: meta.MirrorMark}).Create(t.Context(), "dr", btrlog.LogOptions{})
	noError(t, err)
	died := time.Now().Add(-time.Hour)
	noError(t, catalog.StoreMirrorReport(t.Context(), protocol.LogID(own.ID), meta.MirrorReport{
		Name: "dr", Home: "east", Written: died, Covered: died, Copies: 7, Broken: 2, Split: 1,
	}))

	// A report beside another log must not hide the dead mirror.
	other, err := client.Create(t.Context(), "acme.orders", btrlog.LogOptions{})
	noError(t, err)
	ahead := time.Now().Add(time.Hour)
	forged := meta.MirrorReport{Name: "dr", Written: ahead, Covered: ahead}
	noError(t, catalog.StoreMirrorReport(t.Context(), protocol.LogID(other.ID), forged))

	monitor := filepath.Join(t.TempDir(), "monitor")
	good(t, "", "token", "issue", "monitor", "--ops", "monitor", "--ca", filepath.Join(dir, "ca"), "--out", monitor)
	on := func(args ...string) []string { return append(args, "--nodes", c.nodes(), "--credentials", monitor) }
	const line = "Mirror dr has stopped copying 7 logs from east, and is 1h"
	const split = "1 log of mirror dr is writable in both regions."

	// On a busy machine, a node answers before it has read the report.
	wait.For(t, "the status has the mirror", func() bool {
		return strings.Contains(good(t, "", on("cluster", "status")...), line)
	})
	checked := run(t, "", on("cluster", "status", "--check")...)
	hasAll(t, checked.out, split, "Mirror dr has 2 broken copies.", "a promotion could lose that much")
	if checked.code != 1 {
		t.Errorf("--check ended with code %d", checked.code)
	}

	var status struct{ Health health.Assessment }
	noError(t, json.Unmarshal([]byte(good(t, "", on("cluster", "status", "--json")...)), &status))
	if m := status.Health.Mirrors; len(m) != 1 || !m[0].Stopped || m[0].Lag() < time.Hour || m[0].Copies != 7 {
		t.Errorf("the mirrors in JSON are %+v", m)
	}

	wait.For(t, "the dashboard warns, and has the mirror's line", func() bool {
		out := good(t, "", on("top")...)
		return strings.Contains(out, "▲ "+split) && strings.Contains(out, line)
	})
}
