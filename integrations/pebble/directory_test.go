package pebblewal_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/btrlog/btrlog"
	pebblewal "github.com/btrlog/btrlog/integrations/pebble"
	"github.com/btrlog/btrlog/internal/testkit/violation"
)

func openLocally(t *testing.T, disk vfs.FS) *pebble.DB {
	t.Helper()
	db, err := pebble.Open("db", options(disk))
	check(t, err)
	return db
}

// stale checks that a directory is refused, also when a supervisor starts the program again.
func (c *cluster) stale(what string, disk vfs.FS) {
	c.t.Helper()
	for try := range 2 {
		if _, err := pebble.Open("db", options(c.fs(disk))); !errors.Is(err, pebblewal.ErrStale) {
			c.t.Fatalf("%s, try %d: %v, want ErrStale", what, try+1, err)
		}
	}
}

func TestTrimmedLogRefusesEveryAttempt(t *testing.T) {
	c, disk := newCluster(t), vfs.NewMem()
	db, fs := c.open(disk)
	fill(t, db, 0, 10)
	old := checkpoint(t, db, disk)
	fill(t, db, 10, 300)
	check(t, errors.Join(db.Flush(), fs.Trim(t.Context(), fs.Needed()), db.Close()))
	c.stale("an old checkpoint", old)
	c.stale("an empty directory", vfs.NewMem())
}

func TestCheckpointFromBeforeTheLogIsStale(t *testing.T) {
	for _, before := range []string{"a new log", "a log that the database had left"} {
		for _, added := range []int{0, 10} {
			t.Run(fmt.Sprint(before, ", then ", added, " writes"), func(t *testing.T) {
				c, disk := newCluster(t), vfs.NewMem()
				stale := map[string]vfs.FS{"an empty directory": vfs.NewMem()}
				if before != "a new log" {
					db, _ := c.open(disk)
					fill(t, db, 0, 5)
					stale["a checkpoint from the first use"] = checkpoint(t, db, disk)
					check(t, errors.Join(db.Flush(), db.Close(), disk.Remove("db/BTRLOG")))
				}
				db := openLocally(t, disk)
				fill(t, db, 0, 10)
				check(t, db.Flush())
				stale["a flushed checkpoint"] = checkpoint(t, db, disk)
				fill(t, db, 10, 295)
				check(t, db.Flush())
				fill(t, db, 295, 298)
				stale["a checkpoint within the last local file"] = checkpoint(t, db, disk)
				fill(t, db, 298, 300)
				check(t, db.Close())
				complete := copyOf(t, disk, "db")

				db, _ = c.open(disk)
				first := checkpoint(t, db, disk)
				fill(t, db, 300, 300+added)
				check(t, db.Close())
				for what, dir := range stale {
					c.stale(what, dir)
				}
				good := []vfs.FS{first}
				if added > 0 { // The first write in the log shows that this copy lacks nothing.
					good = append(good, complete)
				}
				for _, dir := range good {
					db, _ = c.open(dir)
					expect(t, db, 300+added)
				}
			})
		}
	}
}

// The database has nothing to replay when it adopts the log, so its manifest still names a local
// file.
func TestFirstCheckpointOfAFlushedDatabase(t *testing.T) {
	for _, dir := range []string{"db", "wal"} {
		c, disk := newCluster(t), vfs.NewMem()
		open := func(fs vfs.FS) *pebble.DB {
			o := options(fs)
			if dir != "db" {
				o.WALDir = dir
			}
			db, err := pebble.Open("db", o)
			check(t, err)
			return db
		}
		logged := func(disk vfs.FS) *pebble.DB {
			fs, err := pebblewal.Open(c.context(), c.client, logName, dir, pebblewal.Options{Base: disk})
			check(t, err)
			return open(fs)
		}
		db := open(disk)
		fill(t, db, 0, 10)
		check(t, errors.Join(db.Flush(), db.Close()))
		db = logged(disk)
		first := checkpoint(t, db, disk)
		fill(t, db, 10, 20)
		check(t, db.Close())
		expect(t, logged(first), 20)
		expect(t, logged(first), 20)
	}
}

func TestWrongNameFencesNobody(t *testing.T) {
	c, disk := newCluster(t), vfs.NewMem()
	refused := func(log string, disk vfs.FS) {
		t.Helper()
		_, err := pebblewal.Open(c.context(), c.client, log, "db", pebblewal.Options{Base: disk})
		if !errors.Is(err, pebblewal.ErrWrongLog) {
			t.Fatalf("%v, want ErrWrongLog", err)
		}
	}
	_, err := c.client.Create(c.context(), "orders", btrlog.LogOptions{})
	check(t, err)
	w, err := c.client.OpenWriter(c.context(), "orders", btrlog.WriterOptions{})
	check(t, err)
	order := func() {
		t.Helper()
		lsn, err := w.Append(c.context(), []byte("an order of another program"))
		check(t, errors.Join(err, w.Sync(c.context(), lsn)))
	}
	order()
	refused("orders", vfs.NewMem())
	order()

	db, _ := c.open(disk)
	fill(t, db, 0, 5)
	strangersDisk := vfs.NewMem()
	stranger := openLocally(t, strangersDisk)
	fill(t, stranger, 100, 105)
	refused(logName, checkpoint(t, stranger, strangersDisk))
	check(t, stranger.Close())
	fill(t, db, 5, 10)
	expect(t, db, 10)
}

// The old host died while only one node had its last record, and another node is still down.
func TestRestoreWithAnUndecidedTail(t *testing.T) {
	c, disk := newCluster(t), vfs.NewMem()
	db, _ := c.open(disk)
	backup := checkpoint(t, db, disk)
	fill(t, db, 0, 10)
	check(t, db.Close())
	client := c.connect(time.Minute)
	fs, err := pebblewal.Open(c.context(), client, logName, "db", pebblewal.Options{Base: disk})
	check(t, err)
	f, err := fs.Create("db/000100.log", vfs.WriteCategoryUnspecified)
	check(t, err)
	c.stop(1)
	c.stop(2)
	_, err = f.Write([]byte{1})
	check(t, err)
	brief, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if fs.Close(brief) == nil {
		t.Fatal(violation.Errorf("the record was committed without a quorum"))
	}
	check(t, client.Close())
	c.start(1)
	db, _ = c.open(backup)
	expect(t, db, 10)
}
