package pebblewal_test

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/btrlog/btrlog"
	rig "github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/violation"
)

var seeds = flag.Uint64("seeds", 2, "number of seeds for TestCrashes and TestMetamorphic")

// fuse crashes a host at a given operation on its WAL. Pebble would panic at the errors that
// follow, so the fuse hides them. The test ignores what the host acknowledges from then on.
type fuse struct {
	vfs.FS
	left  atomic.Int64
	blown atomic.Bool
	crash func()
}

func (f *fuse) intact() bool {
	if f.left.Add(-1) == 0 {
		f.crash()
		f.blown.Store(true)
	}
	return !f.blown.Load()
}

func (f *fuse) Create(path string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if category != "pebble-wal" {
		return f.FS.Create(path, category)
	}
	open := f.FS.Create
	if !f.intact() {
		open = vfs.Root(f.FS).Create // The crash has already copied this disk.
	}
	file, err := open(path, category)
	return fusedFile{file, f}, err
}

func (f *fuse) ReuseForWrite(old, path string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if filepath.Ext(path) != ".log" {
		return f.FS.ReuseForWrite(old, path, category)
	}
	if !f.intact() {
		return f.Create(path, category)
	}
	file, err := f.FS.ReuseForWrite(old, path, category)
	return fusedFile{file, f}, err
}

type fusedFile struct {
	vfs.File
	fuse *fuse
}

func (f fusedFile) Write(p []byte) (int, error) {
	if !f.fuse.intact() {
		return len(p), nil
	}
	return f.File.Write(p)
}

func (f fusedFile) SyncData() error {
	if !f.fuse.intact() {
		return nil
	}
	return f.File.SyncData()
}

// sequence is one client, which writes numbered keys in order.
type sequence struct {
	name    string
	durable int // keys that were acknowledged with a sync, or seen after a crash
	sent    int
}

func (s *sequence) entry(i int) (key, value []byte) {
	key = fmt.Appendf(nil, "%s/%08d", s.name, i)
	// One value in eight spans several blocks of the WAL, so that crashes tear it.
	return key, bytes.Repeat(key, 1+rand.New(rand.NewPCG(uint64(i), 0)).IntN([]int{8000, 100}[min(i%8, 1)]))
}

func (s *sequence) write(t *testing.T, db *pebble.DB, f *fuse, rng *rand.Rand) {
	for !f.blown.Load() {
		key, value := s.entry(s.sent)
		s.sent++
		o := &pebble.WriteOptions{Sync: rng.IntN(4) > 0}
		if err := db.Set(key, value, o); err != nil {
			t.Error(err)
			return
		}
		if o.Sync && !f.blown.Load() {
			s.durable = s.sent
		}
	}
}

// verify checks that db holds a prefix of the sequence that includes all durable keys.
func (s *sequence) verify(t *testing.T, db *pebble.DB) {
	t.Helper()
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: []byte(s.name + "/"), UpperBound: []byte(s.name + "0")})
	check(t, err)
	found := 0
	for it.First(); it.Valid(); it.Next() {
		if key, value := s.entry(found); !bytes.Equal(it.Key(), key) || !bytes.Equal(it.Value(), value) {
			t.Fatal(violation.Errorf("found %s in place of %s, or a wrong value", it.Key(), key))
		}
		found++
	}
	check(t, it.Close())
	if found < s.durable || found > s.sent {
		t.Fatal(violation.Errorf("client %s: %d keys are present, %d were durable and %d were sent",
			s.name, found, s.durable, s.sent))
	}
	s.durable, s.sent = found, found
}

// TestCrashes crashes a database at random operations on its WAL. Each crash either cuts the power
// or destroys the disk. In the second case, an earlier checkpoint replaces the disk.
func TestCrashes(t *testing.T) {
	for seed := range *seeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { crashes(t, rand.New(rand.NewPCG(seed, 0))) })
	}
}

func crashes(t *testing.T, rng *rand.Rand) {
	c, disk := newCluster(t), vfs.NewCrashableMem()
	clients := []*sequence{{name: "a"}, {name: "b"}, {name: "c"}, {name: "d"}}
	var backup *vfs.MemFS
	var needed btrlog.LSN
	for round := range 25 {
		c.client = c.connect(time.Minute)
		fs := c.fs(disk)
		var survivor *vfs.MemFS
		cut := vfs.CrashCloneCfg{UnsyncedDataPercent: rng.IntN(101), RNG: rand.New(rand.NewPCG(rng.Uint64(), 0))}
		f := &fuse{FS: fs, crash: func() { survivor = disk.CrashClone(cut) }}
		db, err := pebble.Open("db", options(f))
		check(t, err)
		for _, s := range clients {
			s.verify(t, db)
		}
		if round == 0 || rng.IntN(5) == 0 {
			needed = fs.Needed()
			backup = checkpoint(t, db, disk)
			check(t, fs.Trim(c.context(), needed))
		}
		down := rng.IntN(2 * len(rig.Three))
		if down < len(rig.Three) {
			c.stop(down)
		}
		f.left.Store(1 + rng.Int64N(200))
		var wg sync.WaitGroup
		for _, s := range clients {
			own := rand.New(rand.NewPCG(rng.Uint64(), 0))
			wg.Go(func() { s.write(t, db, f, own) })
		}
		wg.Wait()
		check(t, errors.Join(c.client.Close(), db.Close()))
		if down < len(rig.Three) {
			c.start(down)
		}
		if disk = survivor; rng.IntN(2) == 0 {
			disk = copyOf(t, backup, "db")
		}
	}
	if needed <= 1 {
		t.Error("the log was never trimmed")
	}
}
