package client_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

func TestPositions(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client, ctx := c.Client(), t.Context()
	c.Create(client, "wal", btrlog.LogOptions{Positions: true, Window: 2})
	cluster.WantSeek(t, c.Reader(client, "wal"), 0, 0, btrlog.ErrNotFound)
	w := c.Writer(client, "wal")
	var reported atomic.Uint64
	w.OnCommitPosition(func(pos btrlog.Position) {
		if before := reported.Swap(uint64(pos)); before >= uint64(pos) {
			t.Errorf("position %d was reported after %d", pos, before)
		}
	})
	cluster.Fill(t, w, 1)
	cluster.AppendAt(t, w, 3, 3, 5)
	if _, err := w.AppendAt(ctx, 99, make([]byte, btrlog.MaxRecordBytes-7)); !errors.Is(err, btrlog.ErrTooLarge) {
		t.Fatalf("a record that leaves no room for its position: %v", err)
	}
	cluster.Fill(t, w, 1)
	_, last, err := w.AppendBatchAt(ctx, 8, [][]byte{cluster.Payload(6), cluster.Payload(7)})
	cluster.Must(t, err)
	cluster.Must(t, w.Reopen(ctx, btrlog.ReopenOptions{}))
	cluster.Must(t, w.Sync(ctx, last))
	wait.For(t, "position 8 is reported", func() bool { return reported.Load() == 8 })

	c.Stop("n2")
	w = c.Writer(client, "wal")
	cluster.WantPosition(t, w, 8)
	cluster.Fill(t, w, 1)
	for _, client := range []*btrlog.Client{client, c.Client()} { // with and without the writer's cache
		cluster.CheckPositions(t, c.Reader(client, "wal"), 0, 3, 3, 5, 5, 8, 8, 8)
	}

	c.Start("n2")
	c.Create(client, "plain", btrlog.LogOptions{})
	cluster.WantSeek(t, c.Reader(client, "plain"), 0, 0, btrlog.ErrInvalid)
	if _, err := c.Writer(client, "plain").AppendAt(ctx, 1, nil); !errors.Is(err, btrlog.ErrInvalid) {
		t.Errorf("a position in a log without positions: %v", err)
	}
}

func TestPositionsSurviveTrims(t *testing.T) {
	t.Parallel()
	c := newCollectingCluster(t)
	client, ctx := c.Client(), t.Context()
	c.Create(client, "wal", btrlog.LogOptions{Positions: true})
	w, r := c.Writer(client, "wal"), c.Reader(c.Client(), "wal")
	cluster.AppendAt(t, w, 10, 20, 20, 30, 40, 50)
	cluster.Must(t, client.TrimPosition(ctx, "wal", 20))
	cluster.Must(t, w.TrimPosition(ctx, 5))
	cluster.WantSeek(t, r, 10, 0, btrlog.ErrTrimmed)
	cluster.WantSeek(t, r, 11, 2, nil)
	cluster.Must(t, w.Trim(ctx, 3))
	cluster.WantSeek(t, r, 20, 0, btrlog.ErrTrimmed)
	cluster.Must(t, client.Trim(ctx, "wal", 5))
	cluster.WantSeek(t, r, 31, 5, nil)
	cluster.Must(t, w.TrimPosition(ctx, 1000))
	cluster.WantSeek(t, r, 50, 0, btrlog.ErrTrimmed)
	cluster.WantSeek(t, r, 51, 0, btrlog.ErrNotFound)
	w = c.Writer(c.Client(), "wal")
	cluster.WantPosition(t, w, 50)
	cluster.WantSeek(t, r, 51, cluster.AppendAt(t, w, 60), nil)

	c.Create(client, "brief",
		btrlog.LogOptions{Positions: true, FlushAge: 20 * time.Millisecond, RetainAge: time.Millisecond})
	cluster.AppendAt(t, c.Writer(client, "brief"), 7, 9)
	wait.For(t, "retention trims the whole log", func() bool {
		info, err := client.Info(ctx, "brief")
		return err == nil && info.TrimBefore == 3
	})
	cluster.WantPosition(t, c.Writer(client, "brief"), 9)
}

// All nodes lose their disks. The archive is readable, and the log resumes at its last position.
func TestPositionsWithoutNodes(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1")
	client, ctx := c.Client(), t.Context()
	c.Create(client, "wal", btrlog.LogOptions{Replicas: 1, Positions: true, FlushAge: 20 * time.Millisecond})
	w := c.Writer(client, "wal")
	cluster.AppendAt(t, w, 2, 4, 4, 6)
	wait.For(t, "the log is archived", func() bool { return c.ArchivedOf("wal") == 4 })
	c.NodeStore.ArchiveDown.Store(true)
	cluster.AppendAt(t, w, 20)
	cold, err := client.OpenArchiveReader(ctx, "wal")
	cluster.Must(t, err)
	if _, err := cold.Read(ctx, 5, nil); !errors.Is(err, btrlog.ErrNotFound) {
		t.Errorf("a record that is not archived: %v", err)
	}
	cluster.Must(t, w.Close(ctx))
	c.Stop("n1")
	cluster.CheckPositions(t, cold, 2, 4, 4, 6)

	c.Wipe("n1")
	c.NodeStore.ArchiveDown.Store(false)
	c.Start("n1")
	client = c.Client()
	loss := &btrlog.AcceptLoss{Log: cold.ID(), Epoch: w.Info().Epoch, Gone: []string{"n1"}, Wait: time.Millisecond}
	w, err = client.OpenWriter(cluster.Patient(t), "wal", btrlog.WriterOptions{Nodes: []string{"n1"}, AcceptLoss: loss})
	cluster.Must(t, err)
	cluster.WantPosition(t, w, 6)
	w, r := c.Writer(client, "wal"), c.Reader(client, "wal")
	cluster.WantPosition(t, w, 6)
	cluster.WantSeek(t, r, 7, 0, btrlog.ErrNotFound)
	last := cluster.AppendAt(t, w, 8, 10)
	for rec, err := range cold.Follow(cluster.Patient(t), last) {
		if err == nil && rec.Position == 10 {
			break
		}
		t.Fatalf("follow gave %+v, %v", rec, err)
	}
	for _, r := range []*btrlog.Reader{r, cold} {
		cluster.WantSeek(t, r, 6, 4, nil)
		cluster.WantSeek(t, r, 7, last-1, nil)
	}
	cluster.Must(t, w.Trim(ctx, 1000)) // into the skipped range
	cluster.WantSeek(t, r, 6, 0, btrlog.ErrTrimmed)
	cluster.WantSeek(t, r, 7, last-1, nil)
	cluster.Must(t, w.TrimPosition(ctx, 9))
	cluster.WantSeek(t, cold, 9, last, nil)
}

// A cold Seek reads a few indexes and one block. A missing object affects only its own positions.
func TestColdSeek(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1")
	client, ctx := c.Client(), t.Context()
	const objects, perObject = 16, 256
	id := c.Create(client, "wal", btrlog.LogOptions{Replicas: 1, Positions: true, Window: 64,
		SegmentBytes: perObject << 10}).ID
	w := c.Writer(client, "wal")
	for i := range btrlog.Position(objects * perObject) {
		_, err := w.AppendAt(ctx, 10*(i+1), make([]byte, 1012)) // 1 KiB with length and position
		cluster.Must(t, err)
	}
	cluster.Must(t, w.Close(ctx))
	wait.For(t, "the log is archived", func() bool { return c.ArchivedOf("wal") == objects*perObject })
	for lsn := btrlog.LSN(1); lsn <= objects*perObject; lsn += 32 {
		before := c.Store.ArchiveGets.Load()
		cluster.WantSeek(t, c.Reader(client, "wal"), btrlog.Position(10*lsn-5), lsn, nil)
		if n := c.Store.ArchiveGets.Load() - before; n > 6 {
			t.Fatalf("seeking LSN %d took %d reads, want at most five indexes and one block", lsn, n)
		}
	}

	wait.For(t, "the node drops its copies", func() bool { return c.Dropped("n1") > 3000 })
	for o, err := range objstore.All(ctx, c.NodeStore, "arch/"+id.String()+"/") {
		cluster.Must(t, err)
		if first, _, _ := cluster.RangeOf(o.Key); first == 2049 {
			cluster.Must(t, c.NodeStore.Delete(ctx, o.Key))
		}
	}
	cold, err := client.OpenArchiveReader(ctx, "wal")
	cluster.Must(t, err)
	for _, r := range []*btrlog.Reader{cold, c.Reader(client, "wal")} {
		cluster.WantSeek(t, r, 20480, 2048, nil)
		cluster.WantSeek(t, r, 20481, 0, btrlog.ErrDataLoss)
		cluster.WantSeek(t, r, 23051, 2306, nil)
	}
	cluster.Must(t, client.Trim(ctx, "wal", 2305))
	cluster.WantSeek(t, cold, 23050, 0, btrlog.ErrTrimmed) // the missing records may have had this position
	cluster.WantSeek(t, cold, 23051, 2306, nil)
}

// Idle logs share packs, which have no index of positions.
func TestPositionsInPacks(t *testing.T) {
	t.Parallel()
	c := cluster.New(t)
	c.Configure = func(cfg *node.Config) { cfg.PackEvery = 300 * time.Millisecond }
	c.Start("n1")
	client, ctx := c.Client(), t.Context()
	var writers []*btrlog.Writer
	for _, name := range []string{"wal", "b", "c", "d", "e", "f", "g", "h"} {
		c.Create(client, name, btrlog.LogOptions{Replicas: 1, Positions: true, FlushAge: time.Second})
		writers = append(writers, c.Writer(client, name))
	}
	var want []btrlog.Position
	var pos btrlog.Position
	wait.For(t, "there are two packs", func() bool {
		pos += 4
		want = append(want, pos-2, pos, pos)
		for _, w := range writers {
			cluster.AppendAt(t, w, pos-2, pos, pos)
		}
		wait.For(t, "the log is archived", func() bool { return int(c.ArchivedOf("wal")) == len(want) })
		page, err := c.NodeStore.List(ctx, "pack/", "", 0)
		return err == nil && len(page.Objects) >= 2
	})
	cold, err := c.Client().OpenArchiveReader(ctx, "wal")
	cluster.Must(t, err)
	cluster.CheckPositions(t, cold, want...)
	cluster.Must(t, client.TrimPosition(ctx, "wal", 3))
	cluster.WantSeek(t, cold, 2, 0, btrlog.ErrTrimmed)
	cluster.WantSeek(t, cold, 3, 2, nil)
	cluster.WantPosition(t, c.Writer(c.Client(), "wal"), pos)
}

// An open must not guess the position, because the log could then go backwards.
func TestPositionOfAnUnreadableLastRecord(t *testing.T) {
	t.Parallel()
	t.Run("at once", func(t *testing.T) { testUnreadableLastRecord(t, false) })
	t.Run("reported as archived", func(t *testing.T) { testUnreadableLastRecord(t, true) })
}

func testUnreadableLastRecord(t *testing.T, seen bool) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2")
	client, ctx := c.Client(), t.Context()
	id := c.Create(client, "wal",
		btrlog.LogOptions{Replicas: 1, Nodes: []string{"n1"}, Positions: true, FlushAge: 20 * time.Millisecond}).ID
	w := c.Writer(client, "wal")
	for _, pos := range []btrlog.Position{10, 20} {
		last := cluster.AppendAt(t, w, pos)
		wait.For(t, "the log is archived", func() bool { return c.ArchivedThrough("n1") == last })
	}
	cluster.Must(t, w.Reopen(ctx, btrlog.ReopenOptions{Nodes: []string{"n2"}})) // n2 gets no archived records
	if seen {
		wait.For(t, "n2 has seen the object", func() bool { return c.ArchivedThrough("n2") == 2 })
	}
	cluster.Must(t, w.Close(ctx))
	c.Stop("n1")
	for o, err := range objstore.All(ctx, c.NodeStore, "arch/"+id.String()+"/") {
		cluster.Must(t, err)
		if _, last, _ := cluster.RangeOf(o.Key); last == 2 {
			cluster.Must(t, c.NodeStore.Delete(ctx, o.Key))
		}
	}
	client = c.Client()
	if _, err := client.OpenWriter(ctx, "wal", btrlog.WriterOptions{}); !errors.Is(err, btrlog.ErrDataLoss) {
		t.Fatalf("open without the last record: %v", err)
	}
	info, err := client.Info(ctx, "wal")
	cluster.Must(t, err)
	loss := &btrlog.AcceptLoss{Log: id, Epoch: info.Epoch, Wait: time.Millisecond}
	w, err = client.OpenWriter(cluster.Patient(t), "wal", btrlog.WriterOptions{AcceptLoss: loss})
	cluster.Must(t, err)
	cluster.WantPosition(t, w, 10)
	if lost := w.Info().Lost; len(lost) != 1 || lost[0].From != 2 || lost[0].To != 2 {
		t.Errorf("the open reports %+v as lost, want LSN 2", lost)
	}
	w = c.Writer(client, "wal")
	cluster.WantPosition(t, w, 10)
	cluster.Must(t, w.Sync(cluster.Patient(t), cluster.AppendAt(t, w, 15)))
	cluster.WantPosition(t, c.Writer(client, "wal"), 15)
}
