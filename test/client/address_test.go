package client_test

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// trade restarts two nodes with their addresses swapped, as can happen in a rolling restart.
func trade(c *cluster.Cluster, a, b string) {
	c.Stop(a)
	c.Stop(b)
	c.Ports[a], c.Ports[b] = c.Ports[b], c.Ports[a]
	c.Start(a)
	c.Start(b)
}

// Two of three nodes swap addresses twice. An open writer and a reader find them again, and the
// writer does not mistake the wrong nodes' refusals for a lost quorum. A third client can open the
// log.
func TestNodesTradeAddresses(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	writing, reading := c.Client(), c.Client()
	c.Create(writing, "orders", btrlog.LogOptions{})
	w := c.Writer(writing, "orders")
	r := c.Reader(reading, "orders")
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	for range 2 {
		last := cluster.Fill(t, w, 5)
		if tail, err := r.Tail(ctx); err != nil || tail != last { // it knows all three addresses now
			t.Fatalf("tail %d, %v; want %d", tail, err, last)
		}
		trade(c, "n1", "n2")
		last = cluster.Fill(t, w, 5)
		if tail, err := r.Tail(ctx); err != nil || tail != last {
			t.Fatalf("after the trade: tail %d, %v; want %d", tail, err, last)
		}
	}
	if err := w.Err(); err != nil {
		t.Errorf("the writer has ended: %v", err)
	}
	// Clients that knew the old addresses, and an open that reaches the nodes by them first.
	trade(c, "n2", "n3")
	next, err := reading.OpenWriter(ctx, "orders", btrlog.WriterOptions{})
	if err != nil {
		t.Fatal(err)
	}
	cluster.Fill(t, next, 1)
	cluster.Check(t, r, 1, 21)
}

// A writer considers a node lost only when the node returns with an empty disk. Two such nodes end
// the writer.
func TestReplacedNodesEndAWriter(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{})
	w := c.Writer(client, "orders")
	cluster.Fill(t, w, 1)
	for _, n := range []string{"n1", "n2"} {
		c.Stop(n)
		c.Wipe(n)
		c.Start(n)
	}
	if _, err := w.Append(t.Context(), cluster.Payload(2)); err != nil {
		t.Fatal(err)
	}
	wait.For(t, "the writer learns that two of its nodes are gone", func() bool { return w.Err() != nil })
}

// The nodes' host name has two addresses, and nothing listens at the first. Writers and readers
// move on to the second.
func TestFirstAddressOfANameIsDead(t *testing.T) {
	t.Parallel()
	c := cluster.New(t)
	c.Configure = func(cfg *node.Config) { cfg.Advertise = "localhost" }
	for _, name := range []string{"n1", "n2", "n3"} {
		c.Start(name)
	}
	c.Create(c.Client(), "orders", btrlog.LogOptions{})
	deadFirst := func(cfg *btrlog.Config) {
		type lookup = func(context.Context, string, string) ([]netip.Addr, error)
		*cluster.Private[lookup](cfg, "lookupIP") = func(context.Context, string, string) ([]netip.Addr, error) {
			return []netip.Addr{netip.MustParseAddr("127.0.0.99"), netip.MustParseAddr("127.0.0.1")}, nil
		}
	}
	last := cluster.Fill(t, c.Writer(c.Client(deadFirst), "orders"), 5)
	cluster.Check(t, c.Reader(c.Client(deadFirst), "orders"), 1, last)
}
