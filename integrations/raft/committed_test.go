//go:build newest

package raftlst

import (
	"testing"

	"github.com/hashicorp/raft"
)

var _ raft.CommitTrackingLogStore = (*Store)(nil)

// With raft.Config.RestoreCommittedLogs, a server applies its committed entries before a leader is
// elected. hashicorp/raft 1.8.0 then ignores membership changes in those entries. If this test
// finds that bug fixed, remove the warning from README.md.
func TestRestoreCommittedLogs(t *testing.T) {
	c := newCluster(t)
	c.apply(50)
	c.agree()
	c.snapshot(0)
	c.configure = func(config *raft.Config) { config.RestoreCommittedLogs = true }
	members := func(i int) int {
		c.stop(i)
		c.start(i)
		configuration := c.servers[i].GetConfiguration()
		if err := configuration.Error(); err != nil {
			t.Fatal(err)
		}
		return len(configuration.Configuration().Servers)
	}
	for i := range c.servers {
		if n := members(i); n != 3 { // nothing was staged yet
			t.Fatalf("server %d starts with %d members", i, n)
		}
	}
	c.apply(20)
	c.apply(1)
	c.agree()
	if n := members(1); n != 0 {
		t.Errorf("hashicorp/raft starts with %d members and has learned to look for them: see above", n)
	}
	c.stop(1)
	c.stop(2)
	if n := members(0); n != 3 {
		t.Errorf("with a snapshot the server has %d members", n)
	}
	c.until("application of what was committed, without a leader", func() bool {
		return c.servers[0].machine.now().Next >= c.next-1
	})
}
