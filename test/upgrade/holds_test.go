//go:build upgrade && unix

package upgrade

import (
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/process"
)

// A new cluster is at level 3, which does not keep a node of 0.2.0 out.
func TestNoHoldBesideAnOldNode(t *testing.T) {
	old, current := programs(t, beforeHolds)
	c := &cluster{t: t, Group: process.Group{Program: current, Dir: t.TempDir()}}
	c.MustStart(t, 3)
	c.succeed(c.start(current, "log create log"))
	n := c.Nodes[2]
	check(t, n.Stop())
	n.Program = old
	n.MustStart(t)
	c.refused("a hold beside an old node", c.start(current, "log hold log audit").Process)
	check(t, n.Stop())
	c.refused("a hold beside an old node that is down", c.start(current, "log hold log audit").Process)
	n.Program = current
	n.MustStart(t)
	check(t, n.Stop())
	c.succeed(c.start(current, "log hold log audit"))
}
