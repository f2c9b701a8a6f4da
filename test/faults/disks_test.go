package faults_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/node/datadir"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lst/vfs"
	"github.com/btrlog/btrlog/objstore"
)

// failingDisk is the real file system, except that no file below one directory can be written.
type failingDisk struct {
	vfs.FS
	below   atomic.Pointer[string]
	replace sync.Once // for a test that puts another FS below this one
}

func (d *failingDisk) Create(name string, flag vfs.Flag) (vfs.File, error) {
	f, err := d.FS.Create(name, flag)
	return failingFile{f, d, name}, err
}

func (d *failingDisk) Open(name string, flag vfs.Flag) (vfs.File, error) {
	f, err := d.FS.Open(name, flag)
	return failingFile{f, d, name}, err
}

type failingFile struct {
	vfs.File
	disk *failingDisk
	name string
}

func (f failingFile) WriteAt(p []byte, off int64) (int, error) {
	if dir := f.disk.below.Load(); dir != nil && strings.HasPrefix(f.name, *dir+"/") {
		return 0, &os.PathError{Op: "write", Path: f.name, Err: syscall.EIO}
	}
	return f.File.WriteAt(p, off)
}

func (failingFile) Fd() uintptr { return ^uintptr(0) }

// frozenRecords refuses changes to the nodes' records while it is frozen.
type frozenRecords struct {
	*cluster.CountingStore
	frozen  atomic.Bool
	refused atomic.Int64
}

func (s *frozenRecords) Put(
	ctx context.Context, key string, body []byte, m map[string]string, c objstore.Condition,
) (objstore.Info, error) {
	if s.frozen.Load() && strings.HasPrefix(key, "nodes/") {
		s.refused.Add(1)
		return objstore.Info{}, &objstore.Error{Op: "put", Key: key, Kind: objstore.ErrDenied, Err: errors.New("no")}
	}
	return s.CountingStore.Put(ctx, key, body, m, c)
}

// disks is three nodes, of which n1 has two directories, and a log on each of that node's shards.
type disks struct {
	*cluster.Cluster
	a, b    string
	dirs    []string // those that n1 is given
	shards  int
	fs      *failingDisk
	store   *frozenRecords
	logs    []string // by shard
	writers []*btrlog.Writer
	client  *btrlog.Client // of the writers
}

func newDisks(t *testing.T, shards int, more ...func(*node.Config)) *disks {
	t.Parallel()
	d := &disks{Cluster: cluster.New(t), shards: shards, fs: &failingDisk{FS: vfs.OS}, a: t.TempDir(), b: t.TempDir(),
		logs: make([]string, shards), writers: make([]*btrlog.Writer, shards)}
	d.dirs = []string{d.a, d.b}
	d.store = &frozenRecords{CountingStore: d.NodeStore}
	d.Configure = func(cfg *node.Config) {
		cluster.OneShard(cfg)
		if cfg.ID == "n1" {
			cfg.Dir = d.dirs[0]
			cfg.ExtraDirs = d.dirs[1:]
			cfg.Shards = d.shards
			cfg.FS = d.fs
			cfg.Store = d.store
		}
		for _, change := range more {
			change(cfg)
		}
	}
	for _, name := range []string{"n1", "n2", "n3"} {
		d.Start(name)
	}
	client := d.Client()
	d.client = client
	for i := 0; slices.Contains(d.logs, ""); i++ {
		log := fmt.Sprint("log", i)
		d.Create(client, log, btrlog.LogOptions{FlushAge: -time.Second})
		w := d.Writer(client, log)
		d.fillAll(w, log, 10)
		if _, at := d.state(log); d.logs[at] == "" {
			d.logs[at] = log
			d.writers[at] = w
		}
	}
	return d
}

// state returns what n1 says of a log, and its shard.
func (d *disks) state(log string) (node.LogStatus, int) {
	for _, s := range d.Nodes["n1"].Status().Detail {
		if i := slices.IndexFunc(s.Logs, func(l node.LogStatus) bool { return l.Name == log }); i >= 0 {
			return s.Logs[i], s.Shard
		}
	}
	return node.LogStatus{}, -1
}

// fillAll appends records, and waits until all running nodes have them.
func (d *disks) fillAll(w *btrlog.Writer, log string, n int) btrlog.LSN {
	tail := cluster.Fill(d.T, w, n)
	for name := range d.Nodes {
		wait.For(d.T, name+" has "+log, func() bool { return committed(d.Cluster, name, log) == tail })
	}
	return tail
}

// awaitRepair waits until n1 has every record of a log.
func (d *disks) awaitRepair(log string, tail btrlog.LSN) {
	d.T.Helper()
	wait.Until(d.T, wait.Patience, func() string {
		l, _ := d.state(log)
		if btrlog.LSN(l.Committed) == tail && btrlog.LSN(max(l.Highest, l.ArchivedThrough)) == tail &&
			len(l.Missing) == 0 && l.DoubtFrom == 0 && !l.Unsure {
			return ""
		}
		return fmt.Sprintf("n1 has %s up to %d: %+v", log, tail, l)
	})
}

func (d *disks) disk(dir string) datadir.State {
	all := d.Nodes["n1"].Status().Disks
	return all[slices.IndexFunc(all, func(s datadir.State) bool { return s.Dir == dir })]
}

func (d *disks) restart(dirs ...string) {
	d.Stop("n1")
	d.dirs = dirs
	d.Start("n1")
}

func (d *disks) restartWithoutB() {
	d.Stop("n1")
	d.dirs = []string{d.a}
	unmounted(d.T, func() { d.Start("n1") }, d.b)
}

// unmounted calls start while the directories are not in their places.
func unmounted(t *testing.T, start func(), dirs ...string) {
	t.Helper()
	rename := func(from, to string) {
		for _, dir := range dirs {
			if err := os.Rename(dir+from, dir+to); err != nil {
				t.Fatal(err)
			}
		}
	}
	rename("", ".away")
	start()
	rename(".away", "")
}

// expectAbstention needs n1 and n3 running, and the last records of shard 1's log only on n2. The
// log must not open without n2, while the log of shard 0 does.
func (d *disks) expectAbstention(tails []btrlog.LSN) {
	t := d.T
	client := d.Client()
	t.Helper()
	if next := d.Writer(client, d.logs[0]).Info().Next; next != tails[0]+1 {
		t.Fatalf("the log on the sound disk goes on at LSN %d, want %d", next, tails[0]+1)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	if w, err := client.OpenWriter(ctx, d.logs[1], btrlog.WriterOptions{}); err == nil {
		t.Fatalf("opened at LSN %d, although only n2 has the records up to %d", w.Info().Next, tails[1])
	}
	d.Start("n2")
	if next := d.Writer(client, d.logs[1]).Info().Next; next != tails[1]+1 {
		t.Fatalf("the log on the lost disk goes on at LSN %d, want %d", next, tails[1]+1)
	}
	cluster.Check(t, d.Reader(client, d.logs[1]), 1, tails[1])
	d.awaitRepair(d.logs[1], tails[1])
}

// writeWithoutN3 commits records on n1 and n2 alone, and then stops n2 and starts n3.
func (d *disks) writeWithoutN3() (tails []btrlog.LSN) {
	d.Stop("n3")
	for i, w := range d.writers {
		tails = append(tails, d.fillAll(w, d.logs[i], 10))
	}
	d.Stop("n2")
	d.Start("n3")
	return tails
}

func TestDiskLostAtStartCostsOnlyItsLogs(t *testing.T) {
	for name, harm := range map[string]func(d *disks, olderCopy string) error{
		"left out": func(d *disks, _ string) error { d.dirs = d.dirs[:1]; return os.RemoveAll(d.b) },
		"empty":    func(d *disks, _ string) error { return os.RemoveAll(d.b) },
		"failing":  func(d *disks, _ string) error { d.fs.below.Store(&d.b); return os.RemoveAll(d.b + "/shard-1") },
		"older copy": func(d *disks, olderCopy string) error {
			return errors.Join(os.RemoveAll(d.b), os.Rename(olderCopy, d.b))
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDisks(t, 2)
			olderCopy := filepath.Join(t.TempDir(), "copy")
			d.Stop("n1")
			if err := os.CopyFS(olderCopy, os.DirFS(d.b)); err != nil {
				t.Fatal(err)
			}
			d.Start("n1")
			tails := d.writeWithoutN3()
			d.Stop("n1")
			if err := harm(d, olderCopy); err != nil {
				t.Fatal(err)
			}
			d.Start("n1")
			d.expectAbstention(tails)
		})
	}
}

// The disk returns after the node has acknowledged more records without it.
func TestReturningDiskRevivesNothing(t *testing.T) {
	d := newDisks(t, 2)
	d.restartWithoutB()
	d.awaitRepair(d.logs[1], 10)
	d.writers[1] = d.Writer(d.Client(), d.logs[1])
	tails := d.writeWithoutN3()
	before, _ := d.state(d.logs[1])
	d.restart(d.b, d.a)
	if l, _ := d.state(d.logs[1]); l.Promised != before.Promised || btrlog.LSN(l.Highest) != tails[1] {
		t.Fatalf("%+v, was %+v", l, before)
	}
	if b := d.disk(d.b); len(b.Kept) != 1 || !slices.Equal(b.Shards, []int{1}) {
		t.Errorf("the disk is not in use again, beside its old store: %+v", b)
	}
	if next := d.Writer(d.Client(), d.logs[1]).Info().Next; next != tails[1]+1 {
		t.Fatalf("the log goes on at LSN %d, want %d", next, tails[1]+1)
	}
}

// An older copy holds a log that has gone on in another shard.
func TestOlderCopyOfALogThatChangedShards(t *testing.T) {
	d := newDisks(t, 2)
	aside := filepath.Join(t.TempDir(), "aside")
	d.Stop("n1")
	if err := os.Rename(d.b, aside); err != nil {
		t.Fatal(err)
	}
	d.shards = 1
	d.Start("n1")
	d.awaitRepair(d.logs[1], 10)
	d.Stop("n1")
	if err := errors.Join(os.RemoveAll(d.b), os.Rename(aside, d.b)); err != nil {
		t.Fatal(err)
	}
	d.Start("n1")
	if l, at := d.state(d.logs[1]); at != 0 || l.Highest != 10 || len(d.disk(d.b).Kept) != 1 {
		t.Fatalf("shard %d has %+v; %+v", at, l, d.disk(d.b))
	}
}

// The first disk fails, with two shards, of which one is idle.
func TestDiskFailsWhileTheNodeRuns(t *testing.T) {
	d := newDisks(t, 4)
	d.Stop("n3") // every commit needs n1
	d.fs.below.Store(&d.a)
	if _, err := d.writers[0].Append(t.Context(), cluster.Payload(11)); err != nil {
		t.Fatal(err)
	}
	wait.For(t, "both shards leave the disk", func() bool { return len(d.disk(d.a).Shards) == 0 })
	cluster.Fill(t, d.writers[1], 10)
	cluster.Fill(t, d.writers[3], 10)
	n := d.Nodes["n1"]
	status := n.Status()
	if a := d.disk(d.a); a.Condition != datadir.Lost || !strings.Contains(a.Why, "input/output error") ||
		cluster.Total(n.Metrics(), "btrlog_node_disk_lost", d.a) != 1 || len(status.Answer().LostDisks) != 1 {
		t.Errorf("the disk is not reported as lost: %+v", a)
	}
	d.Start("n3")
	d.awaitRepair(d.logs[0], cluster.Fill(t, d.writers[0], 10))
	d.awaitRepair(d.logs[2], 10)
	wait.For(t, "n1 is ready", func() bool { return n.Status().Ready == "ready" })
	select {
	case err := <-n.Failed():
		t.Fatal(err)
	default:
	}
	// The disk alone must not pass for the node, whose promises it lacks (DK3).
	d.Stop("n1")
	d.fs.below.Store(nil)
	d.dirs = []string{d.a}
	unmounted(t, func() {
		if n, err := node.Start(t.Context(), d.NodeConfig("n1")); err == nil {
			t.Fatal("started on the lost disk alone;", n.Close())
		} else if !strings.Contains(err.Error(), "older copy") {
			t.Fatal(err)
		}
	}, d.b)
	d.dirs = []string{d.a, d.b}
	d.Start("n1")
	d.awaitRepair(d.logs[0], 21)
	if a := d.disk(d.a); len(a.Shards) != 2 || len(a.Kept) != 2 {
		t.Errorf("after a restart: %+v", a)
	}
}

// A shard abstains when its disk has failed, and does not even promise before the loss is on
// record.
func TestShardAbstainsAfterItsDiskFails(t *testing.T) {
	d := newDisks(t, 2)
	tails := d.writeWithoutN3()
	d.store.frozen.Store(true)
	d.fs.below.Store(&d.b)
	client := d.Client()
	wait.For(t, "n1 tries twice to record the loss", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		if _, err := client.OpenWriter(ctx, d.logs[1], btrlog.WriterOptions{}); err == nil {
			t.Fatal("opened without a quorum")
		}
		return d.store.refused.Load() >= 2 && len(d.disk(d.b).Shards) == 0
	})
	for _, l := range d.Nodes["n1"].Status().Detail[1].Logs {
		if l.Promised != 0 {
			t.Fatalf("promised before the loss was on record: %+v", l)
		}
	}
	d.store.frozen.Store(false)
	d.expectAbstention(tails)
}

func TestLastDiskStopsTheNode(t *testing.T) {
	d := newDisks(t, 2)
	d.restartWithoutB()
	d.fs.below.Store(&d.a)
	cluster.Fill(t, d.writers[0], 1)
	n := d.Nodes["n1"]
	delete(d.Nodes, "n1")
	if err := n.Wait(cluster.Patient(t)); !errors.Is(err, syscall.EIO) {
		t.Fatal(err)
	}
}

// All nodes start without a disk that is intact. The stores that they set aside when it returns
// hold the only copies, and the runbook's steps bring every record back. With fewer shards in
// between, the log has gone on in another shard.
func TestStoresThatWereSetAsideHoldTheLastCopies(t *testing.T) {
	for _, between := range []int{1, 2} {
		t.Run(fmt.Sprint(between, " shards"), func(t *testing.T) { putStoresBack(t, between) })
	}
}

func putStoresBack(t *testing.T, between int) {
	t.Parallel()
	c := cluster.New(t)
	names := []string{"n1", "n2", "n3"}
	extra := map[string]string{}
	both := true
	c.Configure = func(cfg *node.Config) {
		cfg.Shards = between
		if both {
			cfg.Shards = 2
			cfg.ExtraDirs = []string{extra[string(cfg.ID)]}
		}
	}
	restartAll := func(start func(name string)) {
		for _, name := range names {
			if c.Nodes[name] != nil {
				c.Stop(name)
			}
		}
		for _, name := range names {
			start(name)
		}
	}
	restartAll(func(name string) { extra[name] = t.TempDir(); c.Start(name) })
	client := c.Client(func(cfg *btrlog.Config) { cfg.ListingLag = time.Millisecond })
	d := &disks{Cluster: c}
	var log string
	var tail btrlog.LSN
	for i, shard := 0, 0; shard != 1; i++ { // all nodes put a log on the same shard
		log = fmt.Sprint("log", i)
		c.Create(client, log, btrlog.LogOptions{FlushAge: -time.Second})
		tail = d.fillAll(c.Writer(client, log), log, 20)
		_, shard = d.state(log)
	}
	// A node that reads the metadata only during an open abstains from it (D6).
	start := func(name string) {
		c.Start(name)
		wait.For(t, name+" to read the log's metadata", func() bool {
			return slices.ContainsFunc(c.Nodes[name].Status().Detail, func(s node.ShardStatus) bool {
				return slices.ContainsFunc(s.Logs, func(l node.LogStatus) bool { return l.Name == log && !l.Unsure })
			})
		})
	}
	both = false
	restartAll(func(name string) { unmounted(t, func() { start(name) }, extra[name]) })
	both = true
	restartAll(start)
	restartAll(func(name string) {
		kept, _ := filepath.Glob(filepath.Join(extra[name], "old-shard-1-*"))
		store := filepath.Join(extra[name], "shard-1")
		if len(kept) != 1 {
			t.Fatalf("%s has kept %v", name, kept)
		}
		if err := errors.Join(os.Rename(store, store+".new"), os.Rename(kept[0], store)); err != nil {
			t.Fatal(err)
		}
		start(name)
	})
	info, err := client.Info(cluster.Patient(t), log)
	if err == nil {
		_, err = client.OpenWriter(cluster.Patient(t), log, btrlog.WriterOptions{
			AcceptLoss: &btrlog.AcceptLoss{Log: info.ID, Epoch: info.Epoch, Wait: 100 * time.Millisecond}})
	}
	if err != nil {
		t.Fatal(err)
	}
	cluster.Check(t, c.Reader(client, log), 1, tail)
}
