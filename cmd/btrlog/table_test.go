//go:build !nostreams && !nomount && !nokafka

package main

import (
	"testing"

	"github.com/btrlog/btrlog/internal/base/release"
	rig "github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/lab/rig/table"
)

// inProcess runs the commands in the test's process, on stores in memory.
var inProcess = table.Command{
	Run:   execute,
	Store: func(c *rig.Cluster) string { return (&site{Cluster: c}).url() },
}

// table_lint_test.go keeps both lists complete.
func TestEveryProgramWithEveryTool(t *testing.T) {
	t.Parallel()
	for _, p := range tablePrograms {
		table.Run(t, inProcess, p)
	}
}

// A set that no program has opened at level 7 is as safe, and can be moved and deleted.
func TestUndeclaredSetWithEveryTool(t *testing.T) {
	t.Parallel()
	c := newSetCell(t, true, release.Level6)
	for _, log := range c.Logs() {
		if !log.Declared.IsZero() {
			t.Fatalf("log %s has a declaration at level 6", log.Name)
		}
	}
	c.RunTools()
}
