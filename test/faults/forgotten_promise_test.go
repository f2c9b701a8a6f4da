package faults_test

import (
	"context"
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore/faulty"
)

// n3 misses a takeover, and n1 loses its promise. Together they are a write quorum.
func TestNodeThatMayHaveLostAPromiseConfirmsNoWriter(t *testing.T) {
	t.Parallel()
	c, _ := smallCluster(t)
	ctx := cluster.Patient(t)
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{})
	c.Create(client, "other", btrlog.LogOptions{Replicas: 1, Nodes: []string{"n1"}, FlushAge: -time.Second})
	old := c.Writer(client, "orders")
	cluster.Must(t, old.Confirm(ctx))
	for _, name := range cluster.Three {
		awaitActivation(c, name, "orders")
	}
	// This fills n1's first file, so that the next promise goes into a later one.
	cluster.AppendSizes(ctx, t, c.Writer(client, "other"), slices.Repeat([]int{64 << 10}, 40)...)

	c.Stop("n3")
	c.Writer(c.Client(), "orders")
	c.Stop("n1")
	c.Stop("n2") // it would tell the old writer the truth
	for _, file := range c.SegmentFiles("n1")[1:] {
		cluster.Must(t, os.Remove(file))
	}
	store := faulty.New(c.NodeStore, faulty.Config{})
	store.Add(faulty.Rule{Ops: faulty.Get, Prefix: "logs/orders", Fault: faulty.Unavailable})
	c.Configure = func(cfg *node.Config) {
		cluster.OneShard(cfg)
		cfg.Store = store
	}
	c.Start("n1")
	c.Start("n3")

	brief, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if err := old.Confirm(brief); err == nil {
		t.Fatal("Confirm succeeded for a writer that has been replaced")
	}
	store.Heal()
	if err := old.Confirm(ctx); !errors.Is(err, btrlog.ErrFenced) {
		t.Fatalf("after n1 has read the log's record, Confirm returned %v, want ErrFenced", err)
	}
}

// awaitActivation waits until a node has activated an epoch of a log.
func awaitActivation(c *cluster.Cluster, name, log string) {
	wait.For(c.T, name+" knows "+log, func() bool {
		return slices.ContainsFunc(c.Nodes[name].Status().Detail[0].Logs, func(l report.LogStatus) bool {
			return l.Name == log && l.Activated != 0
		})
	})
}
