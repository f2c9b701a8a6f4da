//go:build upgrade && releases && unix

package upgrade

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// runBy returns a running cluster of an earlier release, with some records.
func runBy(t *testing.T, old string, nodes int, group process.Group) *cluster {
	c := &cluster{t: t, Group: group, clients: []string{old}, want: map[string]string{}}
	c.Program, c.Dir = old, t.TempDir()
	c.MustStart(t, nodes)
	for _, log := range logs {
		c.succeed(c.start(old, "log create --on n1,n2,n3 --segment 64KiB --flush-age 2s "+log))
	}
	c.takeTurns()
	return c
}

// storedBy lets an earlier release fill a cluster, and returns it with the nodes of this checkout.
func storedBy(
	t *testing.T, version string, nodes int, group process.Group, fill func(c *cluster, old string),
) *cluster {
	old, err := build.ReleaseProgram(version)
	check(t, err)
	c := runBy(t, old, nodes, group)
	fill(c, old)
	c.upgradeWithAStop(c.Nodes)
	return c
}

// upgradeWithAStop stops the nodes, and then starts them with this checkout.
func (c *cluster) upgradeWithAStop(nodes []*process.Node) {
	_, current := programs(c.t)
	for _, n := range nodes {
		check(c.t, n.Stop())
	}
	c.clients = []string{current}
	for _, n := range nodes {
		n.Program = current
		n.MustStart(c.t)
	}
}

func (c *cluster) record() string {
	text, err := os.ReadFile(filepath.Join(c.Dir, "store/cluster.json"))
	check(c.t, err)
	return string(text)
}

func TestANodeDoesNotStartBesideAnOlderRelease(t *testing.T) {
	_, current := programs(t)
	releases, err := build.Releases()
	check(t, err)
	for _, r := range releases[:len(releases)-1] {
		t.Run(r.Commit[:7], func(t *testing.T) {
			_, old, err := r.Build()
			check(t, err)
			c := runBy(t, old, 3, process.Group{Flags: smallFiles})
			before, first := c.record(), c.Nodes[0]
			check(t, first.Stop())
			first.Program = current
			first.MustLaunch(t)
			c.refused("a start beside the old nodes", first.Process)
			for _, want := range []string{"n2 at " + c.Nodes[1].Address + " runs " + r.Version, "Stop all such nodes"} {
				if !strings.Contains(first.Output(), want) {
					t.Errorf("the refusal lacks %q: %s", want, first.Tail())
				}
			}

			// The refusal has changed nothing, and its next step works.
			if now := c.record(); now != before {
				t.Errorf("the cluster's record has changed from %s to %s", before, now)
			}
			first.Program = old
			first.MustStart(t)
			c.takeTurns()
			c.upgradeWithAStop(c.Nodes)
			c.wantLevel(6)
			c.takeTurns()
			c.readBack(current)
		})
	}
}

// A node that is frozen during the migration counts as stopped. Release 0.6.0 knows level 5.
func TestAnOlderNodeThatWasSilentIsNamedAndCannotRestart(t *testing.T) {
	old, err := build.ReleaseProgram("0.6.0")
	check(t, err)
	c := runBy(t, old, 3, process.Group{Flags: smallFiles})
	_, current := programs(t)
	early := c.start(current, "cluster status")
	if early.Wait() == nil || !strings.Contains(early.Stderr(), "no node that answers is new enough") {
		t.Errorf("the status before the upgrade: %s", early.Output())
	}

	late := c.Nodes[0]
	late.Pause()
	c.upgradeWithAStop(c.Nodes[1:])
	late.Resume()
	wait.For(t, "the status to name the old node", func() bool {
		status := c.start(current, "cluster status --check")
		return status.Wait() != nil && strings.Contains(status.Output(), "the cluster is at 6: upgrade it")
	})

	check(t, late.Stop())
	late.MustLaunch(t)
	c.refused("a restart of the old node", late.Process)
	late.Program = current
	late.MustStart(t)
	c.takeTurns()
	c.readBack(current)
}

// The last release leaves a cluster of its predecessor at level 5, until somebody finalizes it.
func TestARollingUpgradeRaisesAnUnfinalizedCluster(t *testing.T) {
	older, err := build.ReleaseProgram("0.6.0")
	check(t, err)
	last, current := programs(t)
	c := runBy(t, older, 3, process.Group{Flags: smallFiles})
	c.replaceNodes(last)
	c.clients = []string{current, last}
	c.wantLevel(5)

	c.underLoad(last, "upgrade", func() { c.replaceNodes(current) }, current)
	c.wantLevel(6)
	c.underLoad(current, "way back", func() { c.replaceNodes(last) }, last)
	c.readBack(last)
}
