package client_test

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

// archived counts a log's objects that end below an LSN.
func archived(c *cluster.Cluster, log btrlog.LogID, below btrlog.LSN) int {
	c.T.Helper()
	n := 0
	for o, err := range objstore.All(c.T.Context(), c.NodeStore, "arch/"+log.String()+"/") {
		var label, first, last btrlog.LSN
		if err == nil {
			_, err = fmt.Sscanf(o.Key, "arch/"+log.String()+"/%x/%x-%x-", &label, &first, &last)
		}
		if err != nil {
			c.T.Fatal(o.Key, err)
		}
		if last < below {
			n++
		}
	}
	return n
}

const anyLSN = ^btrlog.LSN(0)

func newCollectingCluster(t *testing.T) *cluster.Cluster {
	t.Helper()
	c := cluster.New(t)
	c.CollectEvery = 20 * time.Millisecond
	for _, n := range []string{"n1", "n2", "n3"} {
		c.Start(n)
	}
	return c
}

// fillSegments appends until n objects are in the archive, and returns the last LSN.
func fillSegments(t *testing.T, c *cluster.Cluster, w *btrlog.Writer, n int) btrlog.LSN {
	t.Helper()
	record := bytes.Repeat([]byte("x"), 8<<10)
	id := w.Info().ID
	want := archived(c, id, anyLSN) + n
	for range n*8 + 8 { // segments of 64 KiB
		if _, err := w.Append(t.Context(), record); err != nil {
			t.Fatal(err)
		}
	}
	last := w.Info().Next - 1
	if err := w.Sync(t.Context(), last); err != nil {
		t.Fatal(err)
	}
	wait.For(t, fmt.Sprintf("%d objects are archived", want), func() bool { return archived(c, id, anyLSN) >= want })
	return last
}

var smallSegments = btrlog.LogOptions{SegmentBytes: 64 << 10, Window: 4}

// A trim deletes the objects below it, and a reader that had listed them says trimmed, not lost.
func TestTrimmedObjectsAreDeleted(t *testing.T) {
	t.Parallel()
	c := newCollectingCluster(t)
	client := c.Client()
	c.Create(client, "orders", smallSegments)
	w := c.Writer(client, "orders")
	last := fillSegments(t, c, w, 5)
	for name := range c.Nodes {
		wait.For(t, "the nodes have dropped what is archived", func() bool { return c.Dropped(name) >= 33 })
	}
	old := c.Reader(c.Client(), "orders")
	if _, err := old.Read(t.Context(), 1, nil); err != nil { // it knows the objects now
		t.Fatal(err)
	}
	if archived(c, w.Info().ID, 33) < 4 {
		t.Fatal("nothing to be deleted, so this test proves nothing")
	}
	if err := w.Trim(t.Context(), 33); err != nil {
		t.Fatal(err)
	}
	wait.For(t, "objects below the trim point are gone", func() bool { return archived(c, w.Info().ID, 33) == 0 })
	var e *btrlog.Error
	// The reader has not fetched this one, which it could otherwise serve for a second.
	if _, err := old.Read(t.Context(), 20, nil); !errors.As(err, &e) || e.Kind != btrlog.ErrTrimmed || e.To != 32 {
		t.Errorf("read of a trimmed record whose object is gone: %v", err)
	}
	for _, err := range old.Scan(t.Context(), 1, 0) {
		if !errors.Is(err, btrlog.ErrTrimmed) {
			t.Errorf("scan of trimmed records whose objects are gone: %v", err)
		}
		break
	}
	next := btrlog.LSN(33)
	for rec, err := range old.Scan(t.Context(), 0, 0) {
		if err != nil || rec.LSN != next {
			t.Fatalf("LSN %d, %v; want %d", rec.LSN, err, next)
		}
		next++
	}
	if next != last+1 {
		t.Errorf("scan ended before LSN %d, want %d", next, last+1)
	}
}

// Retention by size trims automatically, and only archived records. A takeover still works
// afterwards.
func TestRetentionBySize(t *testing.T) {
	t.Parallel()
	c := newCollectingCluster(t)
	client := c.Client()
	o := smallSegments
	o.RetainBytes = 3 * 64 << 10
	c.Create(client, "orders", o)
	w := c.Writer(client, "orders")
	last := fillSegments(t, c, w, 2)
	for i := range 3 {
		last = fillSegmentsUnderRetention(t, w)
		wait.For(t, "the trim point follows", func() bool {
			info, err := client.Info(t.Context(), "orders")
			if err != nil {
				t.Fatal(err)
			}
			return info.TrimBefore > last-60 && archived(c, info.ID, info.TrimBefore) == 0
		})
		r := c.Reader(c.Client(), "orders")
		var first btrlog.LSN
		n := 0
		for again := true; again; { // retention may go on while the log is read
			again, first, n = false, 0, 0
			for rec, err := range r.Scan(t.Context(), 0, last) {
				if again = errors.Is(err, btrlog.ErrTrimmed); again {
					break
				}
				if err != nil {
					t.Fatal(err)
				}
				if first == 0 {
					first = rec.LSN
				}
				n++
			}
		}
		if kept := n * 8 << 10; kept < 3*64<<10 {
			t.Errorf("round %d: only %d bytes from LSN %d to %d were kept, %d are to be",
				i, kept, first, last, o.RetainBytes)
		}
		w = c.Writer(client, "orders")
		if got := w.Info().Recovered; got != last {
			t.Fatalf("recovered %d, want %d", got, last)
		}
	}
}

func fillSegmentsUnderRetention(t *testing.T, w *btrlog.Writer) btrlog.LSN {
	t.Helper()
	record := bytes.Repeat([]byte("x"), 8<<10)
	for range 64 {
		if _, err := w.Append(t.Context(), record); err != nil {
			t.Fatal(err)
		}
	}
	last := w.Info().Next - 1
	if err := w.Sync(t.Context(), last); err != nil {
		t.Fatal(err)
	}
	return last
}

// Retention by age trims what the store has had for long enough.
func TestRetentionByAge(t *testing.T) {
	t.Parallel()
	c := newCollectingCluster(t)
	client := c.Client()
	o := smallSegments
	o.RetainAge = time.Millisecond
	c.Create(client, "orders", o)
	w := c.Writer(client, "orders")
	last := fillSegmentsUnderRetention(t, w)
	wait.For(t, "all that is archived is trimmed", func() bool {
		info, err := client.Info(t.Context(), "orders")
		if err != nil {
			t.Fatal(err)
		}
		return info.TrimBefore > last-16 && archived(c, info.ID, anyLSN) == 0
	})
	info, err := client.Info(t.Context(), "orders")
	if err != nil || info.TrimBefore > last+1 {
		t.Fatalf("trim point %d above the tail %d, %v", info.TrimBefore, last, err)
	}
	wait.For(t, "a scan that retention does not overtake", func() bool {
		for rec, err := range c.Reader(client, "orders").Scan(t.Context(), 0, last) {
			if errors.Is(err, btrlog.ErrTrimmed) {
				return false
			} else if err != nil {
				t.Fatalf("LSN %d: %v", rec.LSN, err)
			}
		}
		return true
	})
}

// The objects of a deleted log are removed, even if its name is reused. Other logs keep their
// objects.
func TestDeletedLogsObjectsAreDeleted(t *testing.T) {
	t.Parallel()
	c := newCollectingCluster(t)
	client := c.Client()
	c.Create(client, "kept", smallSegments)
	fillSegments(t, c, c.Writer(client, "kept"), 2)
	old := c.Create(client, "orders", smallSegments)
	fillSegments(t, c, c.Writer(client, "orders"), 3)
	if err := client.Delete(t.Context(), "orders"); err != nil {
		t.Fatal(err)
	}
	c.Create(client, "orders", smallSegments)
	w := c.Writer(client, "orders")
	wait.For(t, "the deleted log's objects are gone", func() bool { return archived(c, old.ID, anyLSN) == 0 })
	last := fillSegments(t, c, w, 1)
	if kept, err := client.Info(t.Context(), "kept"); err != nil || archived(c, kept.ID, anyLSN) < 2 {
		t.Errorf("another log's objects are gone: %v", err)
	}
	n := btrlog.LSN(0)
	for rec, err := range c.Reader(c.Client(), "orders").Scan(t.Context(), 1, last) {
		if n++; err != nil || rec.LSN != n {
			t.Fatalf("LSN %d, %v; want %d", rec.LSN, err, n)
		}
	}
	if n != last {
		t.Errorf("%d records of the new log, want %d", n, last)
	}
}
