package main_test

import (
	"fmt"
	"path/filepath"
	"syscall"
	"testing"
)

func TestDevZones(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "dev")
	dev := func(args ...string) result {
		return run(t, "", append([]string{"dev", "--dir", dir, "--listen", "127.0.0.1:0"}, args...)...)
	}
	bad(t, dev("--nodes", "2", "--zones", "3"), 2, "each zone needs a node")
	// The second start remembers the zones.
	for start, args := range [][]string{{"--nodes", "6", "--zones", "3"}, nil} {
		c := mustCluster(t, dir, args...)
		for i, profile := range []string{"zone", "zone+node", "zone+node-cheap"} {
			log := fmt.Sprintf("log-%d-%d", start, i)
			good(t, "", "log", "create", "--nodes", c.nodes(), "--survive", profile, log)
			hasAll(t, good(t, "x\n", "log", "append", "--nodes", c.nodes(), log), "1 record")
		}
		c.end(syscall.SIGTERM)
	}
	bad(t, dev("--zones", "2"), 1, "holds 3 zones")
}
