package faults_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// R15: the archive is down and all three nodes are full. An open must rewrite records that only one
// node accepted, and uses the nodes' reserve for that. Appends fail with an error that gives the
// reason. When the archive returns, the log resumes automatically with all its records.
func TestTakeoverOnFullNodes(t *testing.T) {
	t.Parallel()
	const mib = 1 << 20
	c := cluster.New(t)
	c.Configure = func(cfg *node.Config) {
		cfg.Shards, cfg.SegmentBytes, cfg.DiskBudgetBytes, cfg.IdleRelease = 1, mib, 4*mib, 100*time.Millisecond
		if cfg.ID == "n1" {
			cfg.DiskBudgetBytes = 5 * mib // it takes some more, which are on no other node
		}
	}
	for _, n := range []string{"n1", "n2", "n3"} {
		c.Start(n)
	}
	client := c.Client()
	c.Create(client, "orders",
		btrlog.LogOptions{Nodes: []string{"n1", "n2", "n3"}, SegmentBytes: 256 << 10, FlushAge: 100 * time.Millisecond})
	c.NodeStore.ArchiveDown.Store(true)

	old := c.Writer(client, "orders")
	full := func(n string) bool { return c.Nodes[n].Status().Detail[0].Core.Full }
	record := func(lsn btrlog.LSN) []byte { return append(cluster.Payload(lsn), make([]byte, 8000)...) }
	put := func(w *btrlog.Writer) {
		t.Helper()
		if _, err := w.Append(t.Context(), record(w.Info().Next)); err != nil {
			t.Fatal(err)
		}
	}
	for !(full("n1") && full("n2") && full("n3")) {
		if put(old); old.Info().Next > 1500 {
			t.Fatal("12 MB went into budgets of 4 and 5 MiB")
		}
		if !full("n2") || !full("n3") { // the window stays small until only n1 takes more
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			_ = old.Sync(ctx, old.Info().Next-1)
			cancel()
		}
	}
	only := btrlog.LSN(0) // the last that n1 took
	for _, l := range c.Nodes["n1"].Status().Detail[0].Logs {
		only = max(only, btrlog.LSN(l.Highest))
	}
	if c.Holds("n2", only) || c.Holds("n3", only) {
		t.Fatalf("LSN %d is on more nodes than n1", only)
	}

	// Uncommitted records can reach n1 out of order. The log may end at the first hole among them.
	for _, hole := range c.Nodes["n1"].Status().Detail[0].Logs[0].Missing {
		if last := btrlog.LSN(hole.To); last > old.Committed() {
			only = min(only, max(old.Committed(), btrlog.LSN(hole.From)-1))
		}
	}

	c.Stop("n3") // so that the open hears of it from n1, and has n1 and n2 to write it to
	w := c.Writer(c.Client(), "orders")
	c.Start("n3")
	if got := w.Info().Recovered; got < only {
		t.Fatalf("recovered up to LSN %d, n1 holds up to %d", got, only)
	}
	next := w.Info().Next
	put(w)
	err := cluster.TimesOut(t, 300*time.Millisecond, cluster.Mentions("no-space"), func(ctx context.Context) error {
		return w.Sync(ctx, next)
	})
	if !errors.Is(err, btrlog.ErrUnavailable) || !strings.Contains(err.Error(), "no-space") ||
		!strings.Contains(err.Error(), "disk budget") || !errors.Is(err, protocol.ErrNoSpace) {
		t.Fatalf("sync of an append to full nodes: %v", err)
	}
	t.Logf("%v", err)
	watcher, refused := c.Reader(client, "orders"), time.Now()
	wait.For(t, "refused retransmissions to count as activity", func() bool {
		return time.Since(refused) > cluster.Quiet && cluster.SilenceOf(t, watcher) < cluster.Quiet/4
	})
	// A second takeover, with an ordinary tail of nothing to repair.
	if w, err = c.Client().OpenWriter(t.Context(), "orders", btrlog.WriterOptions{}); err != nil {
		t.Fatal(err)
	}

	c.NodeStore.ArchiveDown.Store(false)
	wait.For(t, "appends to be taken again", func() bool {
		next = w.Info().Next
		put(w)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		return w.Sync(ctx, next) == nil
	})
	r := c.Reader(client, "orders")
	want := btrlog.LSN(1)
	for rec, err := range r.Scan(t.Context(), 0, 0) {
		if err != nil {
			t.Fatal(err)
		}
		if rec.LSN != want || string(rec.Data) != string(record(want)) {
			t.Fatalf("LSN %d: %.20q, want LSN %d", rec.LSN, rec.Data, want)
		}
		want++
	}
	if want <= next {
		t.Fatalf("the scan ended before LSN %d of %d", want, next)
	}
	wait.For(t, "the nodes to have room again", func() bool { return !full("n1") && !full("n2") && !full("n3") })
}
