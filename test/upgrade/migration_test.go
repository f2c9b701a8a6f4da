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

// upgradeWithAStop stops all nodes, and starts the given ones with this checkout.
func (c *cluster) upgradeWithAStop(nodes []*process.Node) {
	_, current := programs(c.t)
	for _, n := range c.Nodes {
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
			c.takeTurns()
			c.readBack(current)
		})
	}
}

// Release 0.5.0 knows level 5, so nothing keeps its nodes from starting.
func TestAnOlderNodeThatReturnsCountsForNoMargin(t *testing.T) {
	old, err := build.ReleaseProgram("0.5.0")
	check(t, err)
	c := runBy(t, old, 3, process.Group{Flags: smallFiles})
	_, current := programs(t)
	early := c.start(current, "cluster status")
	if early.Wait() == nil || !strings.Contains(early.Stderr(), "no node that answers is new enough") {
		t.Errorf("the status before the upgrade: %s", early.Output())
	}

	// The old node is the first by name and in the list, so it would be asked for its judgement.
	c.upgradeWithAStop(c.Nodes[1:])
	late := c.Nodes[0]
	late.MustStart(t)
	c.takeTurns()

	const finding = "Node n1 has a release older than 0.7.0."
	status := c.start(current, "cluster status --check")
	c.refused("the status", status.Process)
	if !strings.Contains(status.Stdout(), finding+" Upgrade n1.") {
		t.Errorf("the status lacks the finding, or the next step:\n%s", status.Stdout())
	}
	stop := c.start(current, "cluster ok-to-stop n2")
	if stop.Wait() == nil || !strings.Contains(stop.Stdout(), "older") {
		t.Errorf("n1 counts when n2 is to stop: %s", stop.Output())
	}
	const absent = `btrlog_cluster_findings{kind="node_absent"} `
	wait.For(t, "the finding in the metrics", func() bool { return reports(c.Nodes[1], absent+"1") })
	wait.For(t, "the finding in top", func() bool {
		return strings.Contains(c.succeed(c.start(current, "top --once")), finding)
	})

	check(t, late.Stop())
	late.Program = current
	late.MustStart(t)
	c.succeed(c.start(current, "cluster ok-to-stop --wait 1m n2"))
	wait.For(t, "the finding to end", func() bool { return reports(c.Nodes[1], absent+"0") })
	c.readBack(current)
}
