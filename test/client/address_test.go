package btrlog_test

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
)

// trade restarts two nodes with their addresses swapped, as can happen in a rolling restart.
func (c *cluster) trade(a, b string) {
	c.stop(a)
	c.stop(b)
	c.ports[a], c.ports[b] = c.ports[b], c.ports[a]
	c.start(a)
	c.start(b)
}

// Two of three nodes swap addresses twice. An open writer and a reader find them again, and the
// writer does not mistake the wrong nodes' refusals for a lost quorum. A third client can open the
// log.
func TestNodesTradeAddresses(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "n1", "n2", "n3")
	writing, reading := c.client(), c.client()
	c.create(writing, "orders", btrlog.LogOptions{})
	w := c.writer(writing, "orders")
	r := c.reader(reading, "orders")
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	for range 2 {
		last := fill(t, w, 5)
		if tail, err := r.Tail(ctx); err != nil || tail != last { // it knows all three addresses now
			t.Fatalf("tail %d, %v; want %d", tail, err, last)
		}
		c.trade("n1", "n2")
		last = fill(t, w, 5)
		if tail, err := r.Tail(ctx); err != nil || tail != last {
			t.Fatalf("after the trade: tail %d, %v; want %d", tail, err, last)
		}
	}
	if err := w.Err(); err != nil {
		t.Errorf("the writer has ended: %v", err)
	}
	// Clients that knew the old addresses, and an open that reaches the nodes by them first.
	c.trade("n2", "n3")
	next, err := reading.OpenWriter(ctx, "orders", btrlog.WriterOptions{})
	if err != nil {
		t.Fatal(err)
	}
	fill(t, next, 1)
	check(t, r, 1, 21)
}

// A writer considers a node lost only when the node returns with an empty disk. Two such nodes end
// the writer.
func TestReplacedNodesEndAWriter(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "n1", "n2", "n3")
	client := c.client()
	c.create(client, "orders", btrlog.LogOptions{})
	w := c.writer(client, "orders")
	fill(t, w, 1)
	for _, n := range []string{"n1", "n2"} {
		c.stop(n)
		c.wipe(n)
		c.start(n)
	}
	if _, err := w.Append(t.Context(), payload(2)); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the writer learns that two of its nodes are gone", func() bool { return w.Err() != nil })
}

// The nodes' host name has two addresses, and nothing listens at the first. Writers and readers
// move on to the second.
func TestFirstAddressOfANameIsDead(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.config = func(cfg *node.Config) { cfg.Advertise = "localhost" }
	for _, name := range []string{"n1", "n2", "n3"} {
		c.start(name)
	}
	c.create(c.client(), "orders", btrlog.LogOptions{})
	deadFirst := func(cfg *btrlog.Config) {
		type lookup = func(context.Context, string, string) ([]netip.Addr, error)
		*private[lookup](cfg, "lookupIP") = func(context.Context, string, string) ([]netip.Addr, error) {
			return []netip.Addr{netip.MustParseAddr("127.0.0.99"), netip.MustParseAddr("127.0.0.1")}, nil
		}
	}
	last := fill(t, c.writer(c.client(deadFirst), "orders"), 5)
	check(t, c.reader(c.client(deadFirst), "orders"), 1, last)
}
