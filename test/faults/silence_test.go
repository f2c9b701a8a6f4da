package faults_test

import (
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func TestSilenceEndsWithoutUDP(t *testing.T) {
	t.Parallel()
	c, faults := newClusterWithFaultyPaths(t)
	w, r := cluster.Watched(c)
	faults.most.Store(0)
	cluster.BreaksSilence(t, r, w.Heartbeat)
}

func TestHeartbeatWritesAndAllocatesNothing(t *testing.T) {
	c := cluster.New(t, "n1", "n2", "n3")
	w, r := cluster.Watched(c)
	cluster.Fill(t, w, 1)
	commits := func() (n uint64) {
		for _, s := range c.Nodes["n1"].Status().Detail {
			n += s.Core.Commits
		}
		return n
	}
	wait.For(t, "heartbeats cause no commit", func() bool {
		before := commits()
		cluster.BreaksSilence(t, r, w.Heartbeat)
		return commits() == before
	})
	wait.For(t, "heartbeats do not allocate", func() bool { return testing.AllocsPerRun(50, w.Heartbeat) == 0 })
}
