package cluster

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/objstore"
)

// SegmentFiles lists the files of a stopped node's only shard, oldest first.
func (c *Cluster) SegmentFiles(name string) []string {
	c.T.Helper()
	files, err := filepath.Glob(filepath.Join(c.Dirs[name], "shard-0", "*.lst"))
	if err != nil || len(files) == 0 {
		c.T.Fatalf("segment files of %s: %v, %v", name, files, err)
	}
	slices.Sort(files)
	return files
}

// OneShard gives a node one shard with small files.
func OneShard(cfg *node.Config) {
	cfg.Shards = 1
	cfg.SegmentBytes = 2 << 20
}

// RestartWithoutFiles restarts a node whose disk has lost all segment files.
func (c *Cluster) RestartWithoutFiles(name string) {
	c.T.Helper()
	c.Stop(name)
	for _, file := range c.SegmentFiles(name) {
		if err := os.Remove(file); err != nil {
			c.T.Fatal(err)
		}
	}
	c.Start(name)
}

// Lose deletes the archived objects that hold LSN x.
func (c *Cluster) Lose(t *testing.T, x btrlog.LSN) {
	t.Helper()
	lost := 0
	for o, err := range objstore.All(t.Context(), c.NodeStore, "arch/") {
		if err != nil {
			t.Fatal(err)
		}
		if first, last, ok := RangeOf(o.Key); ok && first <= x && x <= last {
			if err := c.NodeStore.Delete(t.Context(), o.Key); err != nil {
				t.Fatal(err)
			}
			lost++
		}
	}
	if lost == 0 {
		t.Fatalf("no object holds LSN %d", x)
	}
}
