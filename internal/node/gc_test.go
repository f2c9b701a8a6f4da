package node

import (
	"context"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore/memory"
)

// Retention by age waits until the age has passed on the node's monotonic clock, whatever the
// clocks of node and store say: here both jump by years (A5).
func TestRetentionGoesByTheTimeThatHasPassed(t *testing.T) {
	start := time.Now().Add(-365 * 24 * time.Hour)
	clock := make(chan time.Time, 1)
	clock <- start
	now := func() time.Time { at := <-clock; clock <- at; return at }
	cfg := testConfig(t, "a", memory.New(memory.Options{Now: now}))
	cfg.CollectEvery, cfg.FlushGrace = -1, 20*time.Millisecond
	var up atomic.Int64
	cfg.elapsed = func() time.Duration { return time.Duration(up.Load()) }
	n := startNode(t, cfg)
	ctx := context.Background()
	o := meta.DefaultOptions()
	o.N, o.Qw, o.Retention.Age = 1, 1, time.Hour
	log, err := n.catalog.Create(ctx, "orders", o)
	if err != nil {
		t.Fatal(err)
	}
	w, c := newWriter(log.Record.ID), dial(t, n)
	w.set.Name, w.set.Qw, w.set.Peers = "orders", 1, []protocol.Incarnation{c.inc}
	c.begin(w)
	c.ack(to(c.inc, w.append(4, 100)), protocol.StatusOK)
	w.cLSN = 4
	c.ack(w.watermark(c.inc, 4), protocol.StatusOK)
	eventually(t, "the segment to be archived", func() bool { l, _ := logAt(n, w.log); return l.ArchivedThrough == 4 })
	trimmed := func(round uint64) protocol.LSN {
		t.Helper()
		n.collect(ctx, round)
		if s := n.collector.status(); s.Failed != 0 {
			t.Fatalf("collection failed: %s", s.LastError)
		}
		log, err := n.catalog.Load(ctx, "orders")
		if err != nil {
			t.Fatal(err)
		}
		return log.Record.TrimBefore
	}
	if at := trimmed(1); at > 1 {
		t.Fatalf("records that were archived just now are trimmed before LSN %d, with retention for an hour", at)
	}
	for round, jump := range []time.Duration{2 * time.Hour, 20 * 365 * 24 * time.Hour, -20 * 365 * 24 * time.Hour} {
		<-clock
		clock <- start.Add(jump)
		up.Add(int64(time.Minute))
		if at := trimmed(uint64(round) + 2); at > 1 {
			t.Fatalf("minutes old, and trimmed before LSN %d: the store's clock has jumped by %v", at, jump)
		}
	}
	<-clock
	clock <- start.Add(2 * time.Hour)
	up.Add(int64(time.Hour))
	if at := trimmed(9); at != 5 {
		t.Fatalf("after more than an hour trimmed before LSN %d, want 5", at)
	}
}

// A node that did not hear of a deletion reads of it in the metadata, drops what it holds, and
// takes nothing more (R11); else it would hold it for ever, and archive again and again what is
// deleted from the archive.
func TestNodeLearnsOfADeletionThatItDidNotHear(t *testing.T) {
	cfg := testConfig(t, "a", memory.New(memory.Options{}))
	cfg.CollectEvery, cfg.FlushGrace = -1, 20*time.Millisecond
	n := startNode(t, cfg)
	ctx := context.Background()
	o := meta.DefaultOptions()
	o.N, o.Qw = 1, 1
	log, err := n.catalog.Create(ctx, "orders", o)
	if err != nil {
		t.Fatal(err)
	}
	w, c := newWriter(log.Record.ID), dial(t, n)
	w.set.Name, w.set.Qw, w.set.Peers = "orders", 1, []protocol.Incarnation{c.inc}
	c.begin(w)
	c.ack(to(c.inc, w.append(4, 100)), protocol.StatusOK)
	n.collect(ctx, 1)
	if l, _ := logAt(n, w.log); l.Deleted || l.Highest != 4 {
		t.Fatalf("the node has dropped a log that nobody deleted: %+v", l)
	}
	if err := n.catalog.Delete(ctx, "orders", meta.Owner{ID: log.Record.ID}); err != nil {
		t.Fatal(err)
	}
	n.collect(ctx, 2)
	eventually(t, "the node to drop the log", func() bool {
		l, _ := logAt(n, w.log)
		return l.Deleted && l.Highest == 0
	})
	c.ack(to(c.inc, w.append(1, 100)), protocol.StatusDeleted)
	// When the archive has nothing of it any more, the node forgets it.
	n.collect(ctx, 3)
	gone := func() bool { _, shard := logAt(n, w.log); return shard < 0 }
	eventually(t, "the node to forget the log", gone)
	c.ack(to(c.inc, w.append(1, 100)), protocol.StatusNotActivated)
	for round := uint64(4); round < 200; round++ { // thorough ones among them
		n.collect(ctx, round)
	}
	if s := n.collector.status(); s.Failed != 0 {
		t.Fatalf("collection failed: %s", s.LastError)
	}
	// The log's record still refuses what comes late.
	stopNode(t, n)
	cfg.hold = nil
	n = startNode(t, cfg)
	c = dial(t, n)
	c.ack(to(c.inc, w.append(1, 100)), protocol.StatusNotActivated)
	c.ack(w.activate(c.inc, w.epoch, 1), protocol.StatusDeleted)
	if !gone() {
		t.Error("the node knows the log again")
	}
}

// A node that has lost a log's state knows of no promise. That must not keep the log in its count
// after the deletion.
func TestNodeForgetsADeletedLogWhoseStateItHadLost(t *testing.T) {
	cfg := testConfig(t, "a", memory.New(memory.Options{}))
	cfg.CollectEvery = -1
	stopNode(t, startNode(t, cfg))
	if err := os.RemoveAll(filepath.Join(cfg.Dir, "shard-0")); err != nil {
		t.Fatal(err)
	}
	n := startNode(t, cfg)
	ctx := context.Background()
	log, err := n.catalog.Create(ctx, "orders", meta.DefaultOptions())
	if err != nil {
		t.Fatal(err)
	}
	id := log.Record.ID
	if err := n.catalog.Delete(ctx, "orders", meta.Owner{ID: id}); err != nil {
		t.Fatal(err)
	}

	dial(t, n).call(newWriter(id).open(1)) // it has passed the gate just before the deletion
	eventually(t, "the node to learn of the deletion", func() bool {
		l, _ := logAt(n, id)
		return l.Deleted && l.Promised == 0
	})

	n.collect(ctx, 1)
	eventually(t, "the node to forget the log", func() bool {
		_, shard := logAt(n, id)
		return shard < 0
	})
}
