package pebblewal_test

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/btrlog/btrlog"
	pebblewal "github.com/btrlog/btrlog/integrations/pebble"
	"github.com/btrlog/btrlog/internal/node"
	rig "github.com/btrlog/btrlog/internal/testkit/cluster"
)

const logName = "wal"

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// cluster is three real log nodes in this process, and a log named logName.
type cluster struct {
	t      *testing.T
	rig    *rig.Cluster
	client *btrlog.Client
}

func newCluster(t *testing.T) *cluster {
	// Shards and archiving have their defaults.
	defaults := func(cfg *node.Config) { cfg.Shards, cfg.PackEvery, cfg.FlushGrace = 0, 0, 0 }
	c := &cluster{t: t, rig: rig.NewPlain(t, defaults, rig.Three...)}
	c.client = c.connect(time.Minute)
	_, err := c.client.Create(t.Context(), logName, btrlog.LogOptions{SegmentBytes: 256 << 10})
	check(t, err)
	return c
}

func (c *cluster) start(i int) { c.rig.Start(rig.Three[i]) }
func (c *cluster) stop(i int)  { c.rig.Stop(rig.Three[i]) }

func (c *cluster) connect(timeout time.Duration) *btrlog.Client {
	client, err := btrlog.Connect(c.context(),
		btrlog.Config{Store: c.rig.Store, Timeout: timeout, Logger: slog.New(slog.DiscardHandler)})
	check(c.t, err)
	c.t.Cleanup(func() { _ = client.Close() })
	return client
}

// context allows for a very busy machine, whatever the client's timeout is.
func (c *cluster) context() context.Context {
	ctx, cancel := context.WithTimeout(c.t.Context(), 2*time.Minute)
	c.t.Cleanup(cancel)
	return ctx
}

// fs takes over the log for the directory "db" on the given disk.
func (c *cluster) fs(disk vfs.FS) *pebblewal.FS {
	c.t.Helper()
	fs, err := pebblewal.Open(c.context(), c.client, logName, "db", pebblewal.Options{Base: disk})
	check(c.t, err)
	return fs
}

// open takes over the log and opens the database on the given disk.
func (c *cluster) open(disk vfs.FS) (*pebble.DB, *pebblewal.FS) {
	c.t.Helper()
	fs := c.fs(disk)
	db, err := pebble.Open("db", options(fs))
	check(c.t, err)
	return db, fs
}

// options makes Pebble change its WAL file often.
func options(fs vfs.FS) *pebble.Options {
	return &pebble.Options{FS: fs, MemTableSize: 256 << 10, Logger: quiet{}, FormatMajorVersion: pebble.FormatNewest}
}

// quiet drops Pebble's messages, and panics where Pebble would exit.
type quiet struct{}

func (quiet) Infof(string, ...any)           {}
func (quiet) Errorf(string, ...any)          {}
func (quiet) Fatalf(format string, a ...any) { panic(fmt.Sprintf(format, a...)) }

// checkpoint returns a disk that holds only a checkpoint of db, in the directory "db".
func checkpoint(t testing.TB, db *pebble.DB, disk vfs.FS) *vfs.MemFS {
	t.Helper()
	check(t, disk.RemoveAll("checkpoint"))
	check(t, db.Checkpoint("checkpoint"))
	return copyOf(t, disk, "checkpoint")
}

// copyOf returns a new disk on which "db" is a durable copy of dir.
func copyOf(t testing.TB, disk vfs.FS, dir string) *vfs.MemFS {
	t.Helper()
	fresh := vfs.NewCrashableMem()
	_, err := vfs.Clone(disk, fresh, dir, "db", vfs.CloneSync)
	check(t, err)
	root, err := fresh.OpenDir("")
	check(t, err)
	check(t, root.Sync())
	check(t, root.Close())
	return fresh
}
