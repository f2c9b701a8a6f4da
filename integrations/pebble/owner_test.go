package pebblewal_test

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/btrlog/btrlog"
	pebblewal "github.com/btrlog/btrlog/integrations/pebble"
	rig "github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/own"
	"github.com/btrlog/btrlog/own/owntest"
)

// owner is a database for package owntest. It keeps its checkpoint in an object beside the log.
type owner struct {
	client *btrlog.Client
	log    string

	mu   sync.Mutex
	disk vfs.FS
	fs   *pebblewal.FS
	db   *pebble.DB // nil on a standby
}

var errStandby = errors.New("this is a standby")

func TestDatabaseSurvivesEveryDisaster(t *testing.T) {
	owntest.Run(t, func(client *btrlog.Client, log string) owntest.Program {
		return &owner{client: client.As(btrlog.Mark{Kind: pebblewal.Kind}), log: log}
	})
}

func (o *owner) Run(ctx context.Context) error {
	cfg := own.Config{
		Log:           o.log,
		Mark:          btrlog.Mark{Kind: pebblewal.Kind},
		Create:        &btrlog.LogOptions{},
		TakeoverAfter: time.Second,
	}
	return own.Run(ctx, o.client, cfg, o.serve)
}

func (o *owner) serve(ctx context.Context, log *own.Log) error {
	disk, err := o.restore(ctx)
	if err != nil {
		return err
	}
	_, missing := disk.Stat("db")
	fs, err := pebblewal.OpenOwned(ctx, o.client, log, "db", pebblewal.Options{Base: disk})
	if err != nil {
		return err
	}
	db, err := pebble.Open("db", options(fs))
	if err != nil {
		return err
	}
	o.set(disk, fs, db)
	defer o.set(nil, nil, nil) // The database is left open, as after a crash.
	if missing != nil {        // A recovery needs a checkpoint, however old.
		if err := o.Checkpoint(ctx); err != nil {
			return err
		}
	}
	<-ctx.Done()
	return nil
}

func (o *owner) set(disk vfs.FS, fs *pebblewal.FS, db *pebble.DB) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.disk, o.fs, o.db = disk, fs, db
}

func (o *owner) objects(ctx context.Context) (own.Objects, *btrlog.Reader, error) {
	reader, err := o.client.OpenReader(ctx, o.log)
	if err != nil {
		return own.Objects{}, nil, err
	}
	return own.ObjectsOf(o.client, reader, pebblewal.Kind), reader, nil
}

func (o *owner) restore(ctx context.Context) (vfs.FS, error) {
	disk := vfs.NewMem()
	objects, _, err := o.objects(ctx)
	if err != nil {
		return nil, err
	}
	stored, _, err := objects.Get(ctx, "checkpoint", 1<<20)
	if errors.Is(err, objstore.ErrNotFound) {
		return disk, nil
	}
	var files map[string][]byte
	if err := errors.Join(err, json.Unmarshal(stored, &files), disk.MkdirAll("db", 0o755)); err != nil {
		return nil, err
	}
	for name, content := range files {
		f, err := disk.Create("db/"+name, vfs.WriteCategoryUnspecified)
		if err != nil {
			return nil, err
		}
		_, err = f.Write(content)
		if err := errors.Join(err, f.Close()); err != nil {
			return nil, err
		}
	}
	return disk, nil
}

// use turns Pebble's fatal errors into plain ones.
func (o *owner) use(f func() error) (err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.db == nil {
		return errStandby
	}
	defer func() {
		if recover() != nil {
			o.db = nil
			err = errStandby
		}
	}()
	return f()
}

func (o *owner) Add(_ context.Context, entry int) error {
	return o.use(func() error { return o.db.Set([]byte(strconv.Itoa(entry)), nil, pebble.Sync) })
}

func (o *owner) Entries(context.Context) (entries []int, err error) {
	err = o.use(func() error {
		it, err := o.db.NewIter(nil)
		if err != nil {
			return err
		}
		for more := it.First(); more; more = it.Next() {
			entry, _ := strconv.Atoi(string(it.Key())) // The suite refuses zero.
			entries = append(entries, entry)
		}
		return it.Close()
	})
	return entries, err
}

func (o *owner) Checkpoint(ctx context.Context) error {
	return o.use(func() error {
		if err := errors.Join(o.db.Flush(), o.disk.RemoveAll("checkpoint")); err != nil {
			return err
		}
		o.db.TestOnlyWaitForCleaning()
		needed := o.fs.Needed()
		if err := o.db.Checkpoint("checkpoint"); err != nil {
			return err
		}
		if err := o.upload(ctx); err != nil {
			return err
		}
		return o.fs.Trim(ctx, needed)
	})
}

func (o *owner) upload(ctx context.Context) error {
	names, err := o.disk.List("checkpoint")
	files := map[string][]byte{}
	for i := 0; i < len(names) && err == nil; i++ {
		var f vfs.File
		if f, err = o.disk.Open("checkpoint/" + names[i]); err == nil {
			files[names[i]], err = io.ReadAll(f)
			err = errors.Join(err, f.Close())
		}
	}
	stored, invalid := json.Marshal(files)
	objects, _, failure := o.objects(ctx)
	if err := errors.Join(err, invalid, failure); err != nil {
		return err
	}
	return objects.Put(ctx, "checkpoint", stored)
}

func TestADirectoryAheadOfItsLogNamesTheChoice(t *testing.T) {
	for _, keep := range []bool{false, true} {
		t.Run("keep="+strconv.FormatBool(keep), func(t *testing.T) {
			t.Parallel()
			c := newCluster(t)
			disk := vfs.NewMem()
			db, fs := c.open(disk)
			fill(t, db, 0, 10)
			older := checkpoint(t, db, disk)
			reader := c.rig.Reader(c.client, logName)
			safe, err := reader.Tail(c.context())
			check(t, err)
			fill(t, db, 10, 20)
			check(t, errors.Join(db.Flush(), db.Close(), fs.Close(c.context())))
			operator := c.client.As(btrlog.Mark{Kind: pebblewal.Kind})
			check(t, operator.Discard(c.context(), logName, reader.ID(), btrlog.LostRange{From: safe + 1, To: 1000}))

			refused := func(disk vfs.FS, want error) {
				t.Helper()
				if _, err := pebble.Open("db", options(c.fs(disk))); !errors.Is(err, want) {
					t.Fatalf("the open ends with %v, want %v", err, want)
				}
			}
			refused(disk, pebblewal.ErrAhead)
			if !keep {
				db, _ = c.open(copyOf(t, older, "db"))
				fill(t, db, 10, 12)
				check(t, db.Close())
				c.formerHost(disk)
				check(t, disk.Remove("db/BTRLOG"))
				refused(disk, pebblewal.ErrAhead)
				db, _ = c.open(older)
				expect(t, db, 12)
				return
			}
			keep := pebblewal.Options{Base: disk, KeepAhead: true}
			fs, err = pebblewal.Open(c.context(), c.client, logName, "db", keep)
			check(t, err)
			db, err = pebble.Open("db", options(fs))
			check(t, err)
			newer := checkpoint(t, db, disk)
			fill(t, db, 20, 22)
			check(t, db.Close())
			refused(older, pebblewal.ErrStale)
			db, _ = c.open(newer)
			expect(t, db, 22)
		})
	}
}

func TestTheFirstCheckpointOpensALogThatHasLostEverything(t *testing.T) {
	c := newCluster(t)
	c.rig.NodeStore.ArchiveDown.Store(true)
	disk := vfs.NewMem()
	db, _ := c.open(disk)
	first := checkpoint(t, db, disk)
	fill(t, db, 0, 3)
	check(t, db.Close())
	c.rig.LoseDisks(rig.Three...)
	c.rig.AcceptLoss(rig.Three...)
	db, _ = c.open(copyOf(t, first, "db"))
	fill(t, db, 0, 2)
	check(t, db.Close())
	db, _ = c.open(first)
	expect(t, db, 2)
}
