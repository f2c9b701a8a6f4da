//go:build upgrade && unix

package upgrade

import (
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/process"
)

// A log of release 0.3.0 has no mark, and gets one only after the cluster is finalized.
func TestMarksAfterAnUpgrade(t *testing.T) {
	c := storedBy(t, "0.3.0", 3, process.Group{Flags: smallFiles}, func(*cluster, string) {})
	current := c.clients[0]
	const mark = "log mark --kind mount --yes turns"
	c.refused("a mark before finalize", c.start(current, mark).Process)
	c.refused("a new log that cannot get its mark", c.start(current, "log create --kind mount shop").Process)
	c.succeed(c.start(current, "cluster finalize"))
	c.succeed(c.start(current, mark))
	c.succeed(c.start(current, "log mark --remove turns"))
	c.readBack(current)
}
