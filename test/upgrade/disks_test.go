//go:build upgrade && releases && unix

package upgrade

import (
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/lab/rig/process"
)

// smallFiles keeps the nodes' directories small.
var smallFiles = []string{"--segment-file", "20MiB"}

// A directory of release 0.2.0, which knows only one disk, gets a second one.
func TestAnOldDirectoryGetsASecondDisk(t *testing.T) {
	group := process.Group{Flags: append(slices.Clip(smallFiles), "--shards", "2")}
	c := storedBy(t, "0.2.0", 3, group, func(*cluster, string) {})
	current, n := c.clients[0], c.Nodes[0]
	c.underLoad(current, "second disk", func() {
		n.Flags = append(slices.Clip(n.Flags), "--extra-dir", t.TempDir())
		n.Listen = n.Address
		check(t, n.Restart(t.Context()))
	})
	c.readBack(current)
}

// Release 0.3.0 leaves nodes with two disks. Then the last release and this checkout take turns on
// them. Neither may find a store outdated that another has left.
func TestSeveralDisksGoBackAndForth(t *testing.T) {
	old, current := programs(t)
	group := process.Group{Flags: smallFiles}
	group.Configure = func(_ int, n *process.Node) { n.Flags = append(n.Flags, "--extra-dir", t.TempDir()) }
	c := storedBy(t, "0.3.0", 3, group, func(*cluster, string) {})
	noneIsOutdated := func() {
		for _, n := range c.Nodes {
			if strings.Contains(n.Stderr(), "damaged disk") {
				t.Fatalf("%s takes a store of %s for outdated:\n%s", n.Program, n.ID, n.Stderr())
			}
		}
	}
	noneIsOutdated()
	c.clients = []string{old, current}
	for _, program := range c.clients {
		c.replaceNodes(program)
		noneIsOutdated()
	}
	c.readBack(old)
}
