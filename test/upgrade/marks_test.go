//go:build upgrade && unix

package upgrade

import (
	"io"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/process"
)

// beforeMarks is the last release that cannot read a marked log.
const beforeMarks = "0.3.0"

// Level 4 costs an old client only the logs that have a mark, and no log gets one while a node
// could not read it.
func TestMarksAfterAnUpgrade(t *testing.T) {
	old, current := programs(t, beforeMarks)
	c := &cluster{t: t, Group: process.Group{Program: old, Dir: t.TempDir()}}
	c.Flags = []string{"--segment-file", "20MiB"}
	c.MustStart(t, 3)
	const mark = "log mark --kind mount --yes "
	c.succeed(c.start(current, "log create --kind mount before"))
	c.succeed(c.start(old, "log fence before"))
	c.replaceNodes(current)
	c.refused("a mark before finalize", c.start(current, mark+"before").Process)
	c.succeed(c.start(current, "cluster finalize"))

	n := c.Nodes[2]
	check(t, n.Stop())
	n.Program = old
	n.MustStart(t)
	c.refused("a mark beside an old node", c.start(current, mark+"before").Process)
	c.succeed(c.start(current, "log create --kind mount beside"))
	c.succeed(c.start(old, "log fence beside"))
	check(t, n.Stop())
	n.Program = current
	n.MustStart(t)

	c.succeed(c.start(current, mark+"before"))
	c.refused("an old client's open of a marked log", c.start(old, "log fence before").Process)
	c.succeed(c.start(old, "log hold beside audit"))
	c.succeed(c.start(current, "log mark --remove before"))
	c.succeed(c.start(old, "log fence before"))
}

// A node that was rolled back still starts, but cannot promise an epoch for a marked log.
func TestAnOlderNodeCountsForNoMarkedLog(t *testing.T) {
	old, current := programs(t, beforeMarks)
	c := &cluster{t: t, Group: process.Group{Program: current, Dir: t.TempDir()}}
	c.Flags = []string{"--segment-file", "20MiB"}
	c.MustStart(t, 3)
	c.succeed(c.start(current, "log create --kind shop shop"))
	writer := c.start(current, "log append --as shop shop")
	_, err := io.WriteString(writer.input, "record\n")
	check(t, err)
	c.succeed(writer)

	n := c.Nodes[2]
	check(t, n.Stop())
	n.Program = old
	n.MustStart(t)
	c.refused("a stop that leaves one node that can read the log", c.start(current, "cluster ok-to-stop n1").Process)
	c.succeed(c.start(current, "cluster ok-to-stop --wait 1m n3"))
}
