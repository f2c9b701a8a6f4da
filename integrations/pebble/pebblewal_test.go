package pebblewal_test

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/btrlog/btrlog"
	pebblewal "github.com/btrlog/btrlog/integrations/pebble"
	"github.com/btrlog/btrlog/internal/testkit/violation"
)

func key(i int) []byte { return fmt.Appendf(nil, "key%06d", i) }

// fill writes the keys in [from, to). A hundred keys are more than a memtable holds.
func fill(t *testing.T, db *pebble.DB, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		check(t, db.Set(key(i), bytes.Repeat(key(i), 400), pebble.Sync))
	}
}

// expect checks that the database holds exactly the keys below count, and closes it.
func expect(t *testing.T, db *pebble.DB, count int) {
	t.Helper()
	it, err := db.NewIter(nil)
	check(t, err)
	i := 0
	for it.First(); it.Valid(); it.Next() {
		if !bytes.Equal(it.Key(), key(i)) || !bytes.Equal(it.Value(), bytes.Repeat(key(i), 400)) {
			t.Fatal(violation.Errorf("entry %d has the key %s, or a wrong value", i, it.Key()))
		}
		i++
	}
	check(t, errors.Join(it.Close(), db.Close()))
	if i != count {
		t.Fatal(violation.Errorf("the database has %d keys, want %d", i, count))
	}
}

func TestWALIsOnlyInTheLog(t *testing.T) {
	c, disk := newCluster(t), vfs.NewMem()
	db, fs := c.open(disk)
	fill(t, db, 0, 10)
	check(t, errors.Join(db.Close(), fs.Close(t.Context())))
	if info, err := disk.Stat("db/000002.log"); err != nil || info.Size() > 1000 {
		t.Fatalf("want only a small stand-in for the WAL file, got %v, %v", info, err)
	}
	if _, err := pebble.Open("db", options(disk)); err == nil {
		t.Fatal(violation.Errorf("the database opens without its WAL"))
	}
	db, _ = c.open(disk)
	expect(t, db, 10)
}

func TestAdoptsAndLeavesALocalDatabase(t *testing.T) {
	c, disk := newCluster(t), vfs.NewMem()
	db, err := pebble.Open("db", options(disk))
	check(t, err)
	fill(t, db, 0, 10)
	check(t, db.Close())
	db, _ = c.open(disk)
	fill(t, db, 10, 20)
	check(t, errors.Join(db.Flush(), db.Close(), disk.Remove("db/BTRLOG")))
	db, err = pebble.Open("db", options(disk))
	check(t, err)
	expect(t, db, 20)
}

func TestTrimKeepsWhatACheckpointNeeds(t *testing.T) {
	c, disk := newCluster(t), vfs.NewMem()
	db, fs := c.open(disk)
	fill(t, db, 0, 10)
	old := checkpoint(t, db, disk)
	fill(t, db, 10, 600)
	needed := fs.Needed()
	recent := checkpoint(t, db, disk)
	fill(t, db, 600, 1200)
	check(t, fs.Trim(t.Context(), needed))
	check(t, db.Close())
	info, err := c.client.Info(t.Context(), logName)
	check(t, err)
	if info.TrimBefore != needed || needed <= 1 {
		t.Fatalf("the log is trimmed below %d, and Needed returned %d", info.TrimBefore, needed)
	}
	if _, err := pebble.Open("db", options(c.fs(old))); !errors.Is(err, pebblewal.ErrStale) {
		t.Fatalf("opening a checkpoint from before the trim: %v, want ErrStale", err)
	}
	if _, err := pebble.Open("db", options(c.fs(vfs.NewMem()))); !errors.Is(err, pebblewal.ErrStale) {
		t.Fatalf("opening an empty directory: %v, want ErrStale", err)
	}
	db, _ = c.open(recent)
	expect(t, db, 1200)
}

func TestTrimGoesUpToAHold(t *testing.T) {
	c, disk := newCluster(t), vfs.NewMem()
	db, fs := c.open(disk)
	fill(t, db, 0, 300)
	check(t, db.Flush())
	file := fs.Needed()
	check(t, c.client.SetHold(t.Context(), logName, btrlog.Hold{Name: "export", From: file + 1}))
	fill(t, db, 300, 1200)
	check(t, errors.Join(db.Flush(), fs.Trim(t.Context(), fs.Needed()), db.Close()))
	info, err := c.client.Info(t.Context(), logName)
	if check(t, err); info.TrimBefore != file || file <= 1 {
		t.Fatalf("the log is trimmed below %d, and the held file begins at %d", info.TrimBefore, file)
	}
	db, _ = c.open(disk)
	expect(t, db, 1200)
}

func TestTrimSparesUnflushedWrites(t *testing.T) {
	c, disk := newCluster(t), vfs.NewMem()
	db, fs := c.open(disk)
	fill(t, db, 0, 600)
	check(t, fs.Trim(t.Context(), 1<<62))
	check(t, db.Close())
	db, _ = c.open(disk)
	expect(t, db, 600)
}

func TestTrimByAnOperatorIsNoticed(t *testing.T) {
	c, disk := newCluster(t), vfs.NewMem()
	db, _ := c.open(disk)
	fill(t, db, 0, 10)
	old := checkpoint(t, db, disk)
	fill(t, db, 10, 200)
	check(t, db.Close())
	check(t, c.client.As(btrlog.Mark{Kind: pebblewal.Kind}).Trim(t.Context(), logName, 5))
	if _, err := pebble.Open("db", options(c.fs(old))); !errors.Is(err, pebblewal.ErrStale) {
		t.Fatalf("opening a checkpoint whose WAL file is partly trimmed: %v, want ErrStale", err)
	}
}

// A crash can leave half a batch at the end of a WAL file. Later files follow it in the log.
func TestRestoreAcrossATornFile(t *testing.T) {
	c, disk := newCluster(t), vfs.NewMem()
	fs := c.fs(disk)
	f := &fuse{FS: fs, crash: func() {}}
	db, err := pebble.Open("db", options(f))
	check(t, err)
	fill(t, db, 0, 5)
	backup := checkpoint(t, db, disk)
	f.left.Store(2) // The batch spans two blocks, and only the first reaches the log.
	check(t, db.Set([]byte("torn"), make([]byte, 40<<10), pebble.Sync))
	check(t, errors.Join(db.Close(), fs.Close(t.Context())))
	db, _ = c.open(copyOf(t, backup, "db"))
	fill(t, db, 5, 10)
	check(t, db.Close())
	db, _ = c.open(backup)
	expect(t, db, 10)
}

func TestFencedDatabaseAcknowledgesNothing(t *testing.T) {
	c, disk := newCluster(t), vfs.NewMem()
	old, oldFS := c.open(disk)
	fill(t, old, 0, 10)
	c.client = c.connect(time.Minute)
	db, _ := c.open(checkpoint(t, old, disk))
	func() {
		defer func() {
			if fatal := fmt.Sprint(recover()); !strings.Contains(fatal, btrlog.ErrFenced.Error()) {
				t.Fatal(violation.Errorf("a write of the fenced database ended with %q", fatal))
			}
		}()
		fill(t, old, 10, 11)
	}()
	select {
	case <-oldFS.Done():
	case <-c.context().Done():
		t.Fatal("Done is still open")
	}
	expect(t, db, 10)
}

func TestSyncNeedsAQuorum(t *testing.T) {
	for _, timeout := range []time.Duration{time.Nanosecond, time.Hour} {
		c := newCluster(t)
		client := c.connect(time.Second)
		// Create syncs too, so a slow disk can make it time out. That failure ends the FS.
		var f vfs.File
		for ctx, number := c.context(), 2; f == nil; number++ {
			fs, err := pebblewal.Open(ctx, client, logName, "db",
				pebblewal.Options{Base: vfs.NewMem(), Timeout: timeout})
			check(t, err)
			f, err = fs.Create(fmt.Sprintf("db/%06d.log", number), vfs.WriteCategoryUnspecified)
			if !errors.Is(err, btrlog.ErrUnavailable) {
				check(t, err)
			}
		}
		c.stop(0)
		c.stop(1)
		_, err := f.Write([]byte("data"))
		check(t, err)
		if timeout < time.Second {
			if err := f.Sync(); !errors.Is(err, btrlog.ErrUnavailable) {
				t.Fatalf("a sync without a quorum: %v, want ErrUnavailable", err)
			}
			continue
		}
		synced := make(chan error, 1)
		go func() { synced <- f.Sync() }()
		select {
		case err := <-synced:
			t.Fatalf("a sync without a quorum ended with %v", err)
		case <-time.After(1500 * time.Millisecond): // longer than the client's timeout
		}
		c.start(0)
		select {
		case err := <-synced:
			check(t, err)
		case <-c.context().Done():
			t.Fatal("the sync still waits, although a quorum is back")
		}
	}
}

func TestMistakesAreRefused(t *testing.T) {
	c, disk, ctx := newCluster(t), vfs.NewMem(), t.Context()
	db, _ := c.open(disk)
	check(t, db.Close())

	_, err := c.client.Create(ctx, "other", btrlog.LogOptions{})
	check(t, err)
	other, err := c.client.OpenWriter(ctx, "other", btrlog.WriterOptions{})
	check(t, err)
	_, err = pebblewal.Open(ctx, c.client, "other", "db", pebblewal.Options{Base: disk})
	if !errors.Is(err, pebblewal.ErrWrongLog) {
		t.Errorf("the directory of another log: %v, want ErrWrongLog", err)
	}
	lsn, err := other.Append(ctx, []byte("the writer is not fenced"))
	check(t, errors.Join(err, other.Sync(ctx, lsn)))
	_, err = pebblewal.Open(ctx, c.client, "other", "db", pebblewal.Options{Base: vfs.NewMem()})
	if !errors.Is(err, pebblewal.ErrWrongLog) {
		t.Errorf("a log with foreign records: %v, want ErrWrongLog", err)
	}

	_, err = c.client.Create(ctx, "expiring", btrlog.LogOptions{RetainAge: time.Hour})
	check(t, err)
	_, err = pebblewal.Open(ctx, c.client, "expiring", "db", pebblewal.Options{Base: vfs.NewMem()})
	if !errors.Is(err, btrlog.ErrInvalid) {
		t.Errorf("a log with retention: %v, want ErrInvalid", err)
	}

	_, err = pebblewal.Open(ctx, c.client, "missing", "db", pebblewal.Options{Base: vfs.NewMem()})
	if !errors.Is(err, btrlog.ErrNotFound) || !strings.Contains(err.Error(), "log create --kind pebble missing") {
		t.Errorf("a missing log: %v, want ErrNotFound with the command", err)
	}

	_, err = pebble.Open("elsewhere", options(c.fs(disk)))
	if !strings.Contains(fmt.Sprint(err), "not be replicated") {
		t.Errorf("a database in another directory: %v", err)
	}
}
