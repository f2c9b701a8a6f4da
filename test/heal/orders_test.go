package heal_test

import (
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore/faulty"
)

func TestClientRepeatsALostCallToTheHealer(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := newHealingCluster(t, time.Hour, "a1", "b1", "c1", "c2")
		store := faulty.New(c.Store, faulty.Config{})
		client := c.Client(func(cfg *btrlog.Config) { cfg.Store = store })
		wait.For(t, "the healer knows all nodes and is idle", func() bool {
			s := healStatus(c)
			return len(s.Running) == 4 && !s.Scanning
		})
		c.Create(client, "log", btrlog.LogOptions{Nodes: []string{"a1", "b1", "c1"}})
		// The first listing of the nodes checks the new size. The second looks for the healer.
		store.Add(faulty.Rule{Ops: faulty.List, Prefix: "nodes/", Fault: faulty.Denied, Skip: 1, Count: 1})
		grow := btrlog.LogUpdate{Resize: &btrlog.Resize{Replicas: 4}}
		if _, err := client.UpdateLog(cluster.Patient(t), "log", grow); err != nil {
			t.Fatal(err)
		}
		awaitNodes(t, client, "log", "a1 b1 c1 c2")
	})
}
