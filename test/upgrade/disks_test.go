//go:build upgrade && unix

package upgrade

import (
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/process"
)

// A directory of release 0.2.0 gets a second disk. That release's clients go on, but its node
// starts on neither directory: it would take the other one's logs for absent.
func TestOldReleaseRefusesOneDiskOfSeveral(t *testing.T) {
	old, current := programs(t, beforeHolds)
	c := &cluster{t: t, clients: []string{old}, want: map[string]string{}}
	c.Group = process.Group{Program: old, Dir: t.TempDir(), Flags: []string{"--segment-file", "20MiB", "--shards", "2"}}
	c.MustStart(t, 3)
	for _, log := range logs {
		c.succeed(c.start(old, "log create "+log))
	}
	n := c.Nodes[0]
	flags := slices.Clip(n.Flags)
	extra := t.TempDir()
	c.underLoad(old, "second disk", func() {
		n.Program = current
		n.Flags = append(flags, "--extra-dir", extra)
		n.Listen = n.Address
		check(t, n.Restart(t.Context()))
	})
	c.readBack(old)
	check(t, n.Stop())
	for _, dir := range []string{n.Dir, extra} {
		n.Program = old
		n.Flags = flags
		n.Dir = dir
		n.MustLaunch(t)
		if err := n.Wait(); err == nil || !strings.Contains(n.Tail(), "has format 2") {
			t.Errorf("release 0.2.0 on %s: %v\n%s", dir, err, n.Tail())
		}
	}
}

// Release 0.3.0 and this checkout take turns on the directories of a node with two disks. Neither
// may find a store outdated that the other has left.
func TestSeveralDisksGoBackAndForth(t *testing.T) {
	old, current := programs(t, "0.3.0")
	c := &cluster{t: t, clients: []string{old, current}, want: map[string]string{}}
	c.Group = process.Group{Program: old, Dir: t.TempDir(), Flags: []string{"--segment-file", "20MiB"}}
	c.Configure = func(_ int, n *process.Node) { n.Flags = append(n.Flags, "--extra-dir", t.TempDir()) }
	c.MustStart(t, 3)
	for _, log := range logs {
		c.succeed(c.start(old, "log create "+log))
	}
	for _, program := range []string{current, old, current} {
		c.replaceNodes(program)
		for _, n := range c.Nodes {
			if strings.Contains(n.Stderr(), "damaged disk") {
				t.Fatalf("%s takes a store of %s for outdated:\n%s", program, n.ID, n.Stderr())
			}
		}
	}
	c.readBack(old)
}
