package btrlog_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/objstore"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// appendAt commits one record at each position, and returns the last LSN.
func appendAt(t *testing.T, w *btrlog.Writer, positions ...btrlog.Position) (last btrlog.LSN) {
	t.Helper()
	for _, pos := range positions {
		lsn, err := w.AppendAt(t.Context(), pos, payload(w.Info().Next))
		must(t, err)
		last = lsn
	}
	must(t, w.Sync(t.Context(), last))
	wantPosition(t, w, positions[len(positions)-1])
	return last
}

// wantPosition checks that an idle writer is at pos and refuses to go back.
func wantPosition(t *testing.T, w *btrlog.Writer, pos btrlog.Position) {
	t.Helper()
	if got := w.CommittedPosition(); got != pos {
		t.Fatalf("the committed position is %d, want %d", got, pos)
	}
	if _, err := w.AppendAt(t.Context(), pos-1, nil); !errors.Is(err, btrlog.ErrInvalid) {
		t.Fatalf("append below position %d: %v", pos, err)
	}
}

func wantSeek(t *testing.T, r *btrlog.Reader, pos btrlog.Position, want btrlog.LSN, kind error) {
	t.Helper()
	if got, err := r.Seek(t.Context(), pos); got != want || !errors.Is(err, kind) {
		t.Fatalf("seek to %d: LSN %d, %v; want %d, %v", pos, got, err, want, kind)
	}
}

// checkPositions compares a whole log, and seeks every position in it.
func checkPositions(t *testing.T, r *btrlog.Reader, want ...btrlog.Position) {
	t.Helper()
	check(t, r, 1, btrlog.LSN(len(want)))
	var pos btrlog.Position
	for rec, err := range r.Scan(t.Context(), 0, 0) {
		must(t, err)
		data, err := r.Read(t.Context(), rec.LSN, append(make([]byte, 0, 64), '>'))
		if err != nil || string(data) != ">"+string(rec.Data) || rec.Position != want[rec.LSN-1] {
			t.Fatalf("scan gave %+v; read gave %q, %v", rec, data, err)
		}
		for ; pos <= rec.Position; pos++ {
			wantSeek(t, r, pos, rec.LSN, nil)
		}
	}
	wantSeek(t, r, pos, 0, btrlog.ErrNotFound)
}

func TestPositions(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "n1", "n2", "n3")
	client, ctx := c.client(), t.Context()
	c.create(client, "wal", btrlog.LogOptions{Positions: true, Window: 2})
	wantSeek(t, c.reader(client, "wal"), 0, 0, btrlog.ErrNotFound)
	w := c.writer(client, "wal")
	var reported atomic.Uint64
	w.OnCommitPosition(func(pos btrlog.Position) {
		if before := reported.Swap(uint64(pos)); before >= uint64(pos) {
			t.Errorf("position %d was reported after %d", pos, before)
		}
	})
	fill(t, w, 1)
	appendAt(t, w, 3, 3, 5)
	if _, err := w.AppendAt(ctx, 99, make([]byte, btrlog.MaxRecordBytes-7)); !errors.Is(err, btrlog.ErrTooLarge) {
		t.Fatalf("a record that leaves no room for its position: %v", err)
	}
	fill(t, w, 1)
	_, last, err := w.AppendBatchAt(ctx, 8, [][]byte{payload(6), payload(7)})
	must(t, err)
	must(t, w.Reopen(ctx, btrlog.ReopenOptions{}))
	must(t, w.Sync(ctx, last))
	eventually(t, "position 8 is reported", func() bool { return reported.Load() == 8 })

	c.stop("n2")
	w = c.writer(client, "wal")
	wantPosition(t, w, 8)
	fill(t, w, 1)
	for _, client := range []*btrlog.Client{client, c.client()} { // with and without the writer's cache
		checkPositions(t, c.reader(client, "wal"), 0, 3, 3, 5, 5, 8, 8, 8)
	}

	c.start("n2")
	c.create(client, "plain", btrlog.LogOptions{})
	wantSeek(t, c.reader(client, "plain"), 0, 0, btrlog.ErrInvalid)
	if _, err := c.writer(client, "plain").AppendAt(ctx, 1, nil); !errors.Is(err, btrlog.ErrInvalid) {
		t.Errorf("a position in a log without positions: %v", err)
	}
}

func TestPositionsSurviveTrims(t *testing.T) {
	t.Parallel()
	c := newCollectingCluster(t)
	client, ctx := c.client(), t.Context()
	c.create(client, "wal", btrlog.LogOptions{Positions: true})
	w, r := c.writer(client, "wal"), c.reader(c.client(), "wal")
	appendAt(t, w, 10, 20, 20, 30, 40, 50)
	must(t, client.TrimPosition(ctx, "wal", 20))
	must(t, w.TrimPosition(ctx, 5))
	wantSeek(t, r, 10, 0, btrlog.ErrTrimmed)
	wantSeek(t, r, 11, 2, nil)
	must(t, w.Trim(ctx, 3))
	wantSeek(t, r, 20, 0, btrlog.ErrTrimmed)
	must(t, client.Trim(ctx, "wal", 5))
	wantSeek(t, r, 31, 5, nil)
	must(t, w.TrimPosition(ctx, 1000))
	wantSeek(t, r, 50, 0, btrlog.ErrTrimmed)
	wantSeek(t, r, 51, 0, btrlog.ErrNotFound)
	w = c.writer(c.client(), "wal")
	wantPosition(t, w, 50)
	wantSeek(t, r, 51, appendAt(t, w, 60), nil)

	c.create(client, "brief",
		btrlog.LogOptions{Positions: true, FlushAge: 20 * time.Millisecond, RetainAge: time.Millisecond})
	appendAt(t, c.writer(client, "brief"), 7, 9)
	eventually(t, "retention trims the whole log", func() bool {
		info, err := client.Info(ctx, "brief")
		return err == nil && info.TrimBefore == 3
	})
	wantPosition(t, c.writer(client, "brief"), 9)
}

// All nodes lose their disks. The archive is readable, and the log resumes at its last position.
func TestPositionsWithoutNodes(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "n1")
	client, ctx := c.client(), t.Context()
	c.create(client, "wal", btrlog.LogOptions{Replicas: 1, Positions: true, FlushAge: 20 * time.Millisecond})
	w := c.writer(client, "wal")
	appendAt(t, w, 2, 4, 4, 6)
	eventually(t, "the log is archived", func() bool { return c.archivedOf("wal") == 4 })
	c.inner.archiveDown.Store(true)
	appendAt(t, w, 20)
	cold, err := client.OpenArchiveReader(ctx, "wal")
	must(t, err)
	if _, err := cold.Read(ctx, 5, nil); !errors.Is(err, btrlog.ErrNotFound) {
		t.Errorf("a record that is not archived: %v", err)
	}
	must(t, w.Close(ctx))
	c.stop("n1")
	checkPositions(t, cold, 2, 4, 4, 6)

	c.wipe("n1")
	c.inner.archiveDown.Store(false)
	c.start("n1")
	client = c.client()
	loss := &btrlog.AcceptLoss{Log: cold.ID(), Epoch: w.Info().Epoch, Gone: []string{"n1"}, Wait: time.Millisecond}
	w, err = client.OpenWriter(patient(t), "wal", btrlog.WriterOptions{Nodes: []string{"n1"}, AcceptLoss: loss})
	must(t, err)
	wantPosition(t, w, 6)
	w, r := c.writer(client, "wal"), c.reader(client, "wal")
	wantPosition(t, w, 6)
	wantSeek(t, r, 7, 0, btrlog.ErrNotFound)
	last := appendAt(t, w, 8, 10)
	for rec, err := range cold.Follow(patient(t), last) {
		if err == nil && rec.Position == 10 {
			break
		}
		t.Fatalf("follow gave %+v, %v", rec, err)
	}
	for _, r := range []*btrlog.Reader{r, cold} {
		wantSeek(t, r, 6, 4, nil)
		wantSeek(t, r, 7, last-1, nil)
	}
	must(t, w.Trim(ctx, 1000)) // into the skipped range
	wantSeek(t, r, 6, 0, btrlog.ErrTrimmed)
	wantSeek(t, r, 7, last-1, nil)
	must(t, w.TrimPosition(ctx, 9))
	wantSeek(t, cold, 9, last, nil)
}

// A cold Seek reads a few indexes and one block. A missing object affects only its own positions.
func TestColdSeek(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "n1")
	client, ctx := c.client(), t.Context()
	const objects, perObject = 16, 256
	id := c.create(client, "wal", btrlog.LogOptions{Replicas: 1, Positions: true, Window: 64,
		SegmentBytes: perObject << 10}).ID
	w := c.writer(client, "wal")
	for i := range btrlog.Position(objects * perObject) {
		_, err := w.AppendAt(ctx, 10*(i+1), make([]byte, 1012)) // 1 KiB with length and position
		must(t, err)
	}
	must(t, w.Close(ctx))
	eventually(t, "the log is archived", func() bool { return c.archivedOf("wal") == objects*perObject })
	for lsn := btrlog.LSN(1); lsn <= objects*perObject; lsn += 32 {
		before := c.store.archiveGets.Load()
		wantSeek(t, c.reader(client, "wal"), btrlog.Position(10*lsn-5), lsn, nil)
		if n := c.store.archiveGets.Load() - before; n > 6 {
			t.Fatalf("seeking LSN %d took %d reads, want at most five indexes and one block", lsn, n)
		}
	}

	eventually(t, "the node drops its copies", func() bool { return c.dropped("n1") > 3000 })
	for o, err := range objstore.All(ctx, c.inner, "arch/"+id.String()+"/") {
		must(t, err)
		if first, _, _ := rangeOf(o.Key); first == 2049 {
			must(t, c.inner.Delete(ctx, o.Key))
		}
	}
	cold, err := client.OpenArchiveReader(ctx, "wal")
	must(t, err)
	for _, r := range []*btrlog.Reader{cold, c.reader(client, "wal")} {
		wantSeek(t, r, 20480, 2048, nil)
		wantSeek(t, r, 20481, 0, btrlog.ErrDataLoss)
		wantSeek(t, r, 23051, 2306, nil)
	}
	must(t, client.Trim(ctx, "wal", 2305))
	wantSeek(t, cold, 23050, 0, btrlog.ErrTrimmed) // the missing records may have had this position
	wantSeek(t, cold, 23051, 2306, nil)
}

// Idle logs share packs, which have no index of positions.
func TestPositionsInPacks(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.config = func(cfg *node.Config) { cfg.PackEvery = 300 * time.Millisecond }
	c.start("n1")
	client, ctx := c.client(), t.Context()
	var writers []*btrlog.Writer
	for _, name := range []string{"wal", "b", "c", "d", "e", "f", "g", "h"} {
		c.create(client, name, btrlog.LogOptions{Replicas: 1, Positions: true, FlushAge: time.Second})
		writers = append(writers, c.writer(client, name))
	}
	var want []btrlog.Position
	var pos btrlog.Position
	eventually(t, "there are two packs", func() bool {
		pos += 4
		want = append(want, pos-2, pos, pos)
		for _, w := range writers {
			appendAt(t, w, pos-2, pos, pos)
		}
		eventually(t, "the log is archived", func() bool { return int(c.archivedOf("wal")) == len(want) })
		page, err := c.inner.List(ctx, "pack/", "", 0)
		return err == nil && len(page.Objects) >= 2
	})
	cold, err := c.client().OpenArchiveReader(ctx, "wal")
	must(t, err)
	checkPositions(t, cold, want...)
	must(t, client.TrimPosition(ctx, "wal", 3))
	wantSeek(t, cold, 2, 0, btrlog.ErrTrimmed)
	wantSeek(t, cold, 3, 2, nil)
	wantPosition(t, c.writer(c.client(), "wal"), pos)
}

// An open must not guess the position, because the log could then go backwards.
func TestPositionOfAnUnreadableLastRecord(t *testing.T) {
	t.Parallel()
	t.Run("at once", func(t *testing.T) { testUnreadableLastRecord(t, false) })
	t.Run("reported as archived", func(t *testing.T) { testUnreadableLastRecord(t, true) })
}

func testUnreadableLastRecord(t *testing.T, seen bool) {
	t.Parallel()
	c := newCluster(t, "n1", "n2")
	client, ctx := c.client(), t.Context()
	id := c.create(client, "wal",
		btrlog.LogOptions{Replicas: 1, Nodes: []string{"n1"}, Positions: true, FlushAge: 20 * time.Millisecond}).ID
	w := c.writer(client, "wal")
	for _, pos := range []btrlog.Position{10, 20} {
		last := appendAt(t, w, pos)
		eventually(t, "the log is archived", func() bool { return c.archivedThrough("n1") == last })
	}
	must(t, w.Reopen(ctx, btrlog.ReopenOptions{Nodes: []string{"n2"}})) // n2 gets no archived records
	if seen {
		eventually(t, "n2 has seen the object", func() bool { return c.archivedThrough("n2") == 2 })
	}
	must(t, w.Close(ctx))
	c.stop("n1")
	for o, err := range objstore.All(ctx, c.inner, "arch/"+id.String()+"/") {
		must(t, err)
		if _, last, _ := rangeOf(o.Key); last == 2 {
			must(t, c.inner.Delete(ctx, o.Key))
		}
	}
	client = c.client()
	if _, err := client.OpenWriter(ctx, "wal", btrlog.WriterOptions{}); !errors.Is(err, btrlog.ErrDataLoss) {
		t.Fatalf("open without the last record: %v", err)
	}
	info, err := client.Info(ctx, "wal")
	must(t, err)
	loss := &btrlog.AcceptLoss{Log: id, Epoch: info.Epoch, Wait: time.Millisecond}
	w, err = client.OpenWriter(patient(t), "wal", btrlog.WriterOptions{AcceptLoss: loss})
	must(t, err)
	wantPosition(t, w, 10)
	if lost := w.Info().Lost; len(lost) != 1 || lost[0].From != 2 || lost[0].To != 2 {
		t.Errorf("the open reports %+v as lost, want LSN 2", lost)
	}
	w = c.writer(client, "wal")
	wantPosition(t, w, 10)
	must(t, w.Sync(patient(t), appendAt(t, w, 15)))
	wantPosition(t, c.writer(client, "wal"), 15)
}
