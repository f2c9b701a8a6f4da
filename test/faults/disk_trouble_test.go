package faults_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cluster/survey"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/node/datadir"
	"github.com/btrlog/btrlog/internal/node/mover"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lst/vfs"
)

// These tests make a disk hang or fill up below the storage engine. test/disks does the same to
// real file systems, with the default timings.

// troubledFS is the real file system, except that one directory can hang and one can be full.
type troubledFS struct {
	vfs.FS
	// onlyWorkers limits a hang to the workers that archive.
	onlyWorkers atomic.Bool

	mu      sync.Mutex
	hung    string
	thawed  chan struct{}
	waiting int // reads that wait for the hung directory
	full    string
}

// hang makes all reads and writes below dir wait, until the returned function is called or the test
// ends.
func (fs *troubledFS) hang(t *testing.T, dir string) (thaw func()) {
	thawed := make(chan struct{})
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.hung = dir
	fs.thawed = thawed
	thaw = sync.OnceFunc(func() { close(thawed) })
	t.Cleanup(thaw)
	return thaw
}

// fill lets no file be created below dir. An empty dir ends that.
func (fs *troubledFS) fill(dir string) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.full = dir
}

func below(name, dir string) bool { return dir != "" && strings.HasPrefix(name, dir+"/") }

func inWorker() bool { return strings.Contains(string(debug.Stack()), "/archiver/work.") }

func (fs *troubledFS) await(name string, read bool) {
	if fs.onlyWorkers.Load() && !inWorker() {
		return
	}
	fs.mu.Lock()
	hangs := below(name, fs.hung)
	thawed := fs.thawed
	if hangs && read {
		fs.waiting++
	}
	fs.mu.Unlock()
	if hangs {
		<-thawed
	}
}

func (fs *troubledFS) waitingReads() int {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return fs.waiting
}

func (fs *troubledFS) Create(name string, flag vfs.Flag) (vfs.File, error) {
	fs.mu.Lock()
	full := below(name, fs.full)
	fs.mu.Unlock()
	if full {
		return nil, &os.PathError{Op: "create", Path: name, Err: syscall.ENOSPC}
	}
	f, err := fs.FS.Create(name, flag)
	return troubledFile{File: f, fs: fs, name: name}, err
}

func (fs *troubledFS) Open(name string, flag vfs.Flag) (vfs.File, error) {
	f, err := fs.FS.Open(name, flag)
	return troubledFile{File: f, fs: fs, name: name}, err
}

type troubledFile struct {
	vfs.File
	fs   *troubledFS
	name string
}

func (f troubledFile) WriteAt(p []byte, off int64) (int, error) {
	f.fs.await(f.name, false)
	return f.File.WriteAt(p, off)
}

func (f troubledFile) ReadAt(p []byte, off int64) (int, error) {
	f.fs.await(f.name, true)
	return f.File.ReadAt(p, off)
}

// newTroubledDisks is newDisks with two shards, on nodes that notice a hang within two seconds.
func newTroubledDisks(t *testing.T, more ...func(*node.Config)) (*disks, *troubledFS) {
	fs := &troubledFS{FS: vfs.OS}
	quick := func(cfg *node.Config) {
		cfg.PeerInterval = 200 * time.Millisecond
		if failing, ok := cfg.FS.(*failingDisk); ok {
			cfg.StuckAfter = 2 * time.Second
			failing.replace.Do(func() { failing.FS = fs })
		}
	}
	return newDisks(t, 2, append(more, quick)...), fs
}

// awaitProblem waits until n1 is not ready for the given reason, with the given text in the detail.
func (d *disks) awaitProblem(kind report.ProblemKind, detail string) {
	d.T.Helper()
	wait.Until(d.T, wait.Patience, func() string {
		problems := d.Nodes["n1"].Status().Problems
		if slices.ContainsFunc(problems, func(p report.Problem) bool {
			return p.Kind == kind && strings.Contains(p.Detail, detail)
		}) {
			return ""
		}
		return fmt.Sprintf("n1 to report %s with %q; it reports %+v", kind, detail, problems)
	})
}

func (d *disks) awaitReady() {
	d.T.Helper()
	wait.For(d.T, "n1 is ready", func() bool { return d.Nodes["n1"].Status().Ready == "ready" })
}

// protection returns what 'cluster status' would say about a log.
func (d *disks) protection(log string) *survey.Log {
	d.T.Helper()
	ask := func(context.Context, []meta.NodeRecord) (survey.Answers, error) {
		answers := survey.Answers{}
		for name, n := range d.Nodes {
			status := n.Status()
			answers[protocol.NodeID(name)] = status.Answer()
		}
		return answers, nil
	}
	noPause := func(context.Context, time.Duration) error { return nil }
	s, err := survey.Take(d.T.Context(),
		survey.Config{Catalog: d.Catalog(), Ask: ask, Sleep: noPause, Timeout: wait.Patience, Only: log})
	cluster.Must(d.T, err)
	return s.Logs[0]
}

// Shard 0 is special: a new client knows only its port, and it passes requests on to the others.
func TestHungDiskStopsNoCommitOfTheOther(t *testing.T) {
	for hung := range 2 {
		for _, state := range []string{"idle", "busy"} {
			t.Run(fmt.Sprintf("%s shard %d", state, hung), func(t *testing.T) {
				d, fs := newTroubledDisks(t)
				sound := 1 - hung
				d.Stop("n3") // every commit needs n1
				thaw := fs.hang(t, d.dirs[hung])
				if state == "busy" {
					_, err := d.writers[hung].Append(t.Context(), cluster.Payload(11))
					cluster.Must(t, err)
				}
				cluster.Fill(t, d.writers[sound], 10)
				d.awaitProblem(report.DiskHung, d.dirs[hung])

				client := d.Client()
				tail := cluster.Fill(t, d.Writer(client, d.logs[sound]), 10)
				cluster.Check(t, d.Reader(client, d.logs[sound]), 1, tail)
				if err := d.Nodes["n1"].Healthy(); err != nil {
					t.Errorf("n1 asks for a restart, which would stop the sound disk too: %v", err)
				}
				if l := d.protection(d.logs[hung]); l.Appends.Nodes >= 0 {
					t.Errorf("the status says that the hung disk's log can commit: %+v", l.Result)
				}
				if l := d.protection(d.logs[sound]); l.Appends.Nodes != 0 {
					t.Errorf("the status must count n1 and n2 for the sound disk's log: %+v", l.Result)
				}

				thaw()
				d.awaitReady()
				cluster.Fill(t, d.writers[hung], 10)
				if disk := d.disk(d.dirs[hung]); disk.Condition != datadir.InUse {
					t.Errorf("the disk was given up: %+v", disk)
				}
			})
		}
	}
}

// The workers and the packer read the disk that they archive, and wait for its shards.
func TestHungDiskStopsNoUploadOfTheOther(t *testing.T) {
	d, fs := newTroubledDisks(t, func(cfg *node.Config) {
		cfg.PackEvery = 50 * time.Millisecond
		cfg.MemoryBudgetBytes = 2 << 20 // so that archiving must read the disk
	})
	client := d.Client()
	alone := btrlog.LogOptions{Replicas: 1, Nodes: []string{"n1"}, SegmentBytes: 128 << 10, FlushAge: time.Second}
	var writers [2]*btrlog.Writer
	for i := 0; writers[0] == nil || writers[1] == nil; i++ {
		log := fmt.Sprint("alone", i)
		d.Create(client, log, alone)
		w := d.Writer(client, log)
		_, shard := d.state(log)
		writers[shard] = w
	}
	sizes := slices.Repeat([]int{32 << 10}, 100)

	d.NodeStore.ArchiveDown.Store(true)
	cluster.AppendSizes(cluster.Patient(t), t, writers[1], sizes...)

	// A shard that waits for its disk hands out no jobs, so the workers must get stuck first.
	fs.onlyWorkers.Store(true)
	fs.hang(t, d.b)
	d.NodeStore.ArchiveDown.Store(false)
	wait.For(t, "two workers wait for the hung disk", func() bool { return fs.waitingReads() >= 2 })
	fs.onlyWorkers.Store(false)

	// The last record is a short segment, which only the packer archives.
	tail := cluster.AppendSizes(cluster.Patient(t), t, writers[0], append(sizes[:12], 10)...)
	wait.For(t, "the sound disk's log is archived", func() bool {
		l, _ := d.state(writers[0].Info().Log)
		return btrlog.LSN(l.ArchivedThrough) == tail
	})
}

func healing(cfg *node.Config) {
	cfg.Host = string(cfg.ID)
	cfg.Heal.ReplaceAfter = 6 * time.Second
	mover.Enable(cfg)
}

// archivedOn returns how far a node knows a log to be archived.
func (d *disks) archivedOn(name, log string) btrlog.LSN {
	for _, s := range d.Nodes[name].Status().Detail {
		for _, l := range s.Logs {
			if l.Name == log {
				return btrlog.LSN(l.ArchivedThrough)
			}
		}
	}
	return 0
}

func TestLogsOfAHungDiskGetSnapshotsAndMove(t *testing.T) {
	d, fs := newTroubledDisks(t, healing)
	client := d.Client()
	fs.hang(t, d.b)
	wait.For(t, "a failure snapshot of the hung disk's log", func() bool { return d.archivedOn("n2", d.logs[1]) == 10 })

	d.Start("n4")
	wait.Until(t, wait.Patience, func() string {
		nodes := cluster.NodesOf(t, client, d.logs[1])
		if strings.Contains(nodes, "n4") && !strings.Contains(nodes, "n1") {
			return ""
		}
		leader := d.Nodes[string(cmp.Or(d.Nodes["n2"].Status().Heal.Leader, "n2"))]
		return fmt.Sprintf("the hung disk's log to move to n4; it is on %s, and the healer says %+v",
			nodes, leader.Status().Heal)
	})
	cluster.Check(t, d.Reader(client, d.logs[1]), 1, cluster.Fill(t, d.writers[1], 10))
	if nodes := cluster.NodesOf(t, client, d.logs[0]); !strings.Contains(nodes, "n1") {
		t.Errorf("the sound disk's log has left n1 too, for %s", nodes)
	}
}

// A node stops although a disk hangs, and starts without that disk if the other nodes are well.
func TestRestartBesideAHungDisk(t *testing.T) {
	d, fs := newTroubledDisks(t)
	fs.hang(t, d.b)
	cluster.Fill(t, d.writers[1], 1)
	d.awaitProblem(report.DiskHung, d.b)
	err := d.Nodes["n1"].Close()
	delete(d.Nodes, "n1")
	if err == nil || !strings.Contains(err.Error(), d.b) {
		t.Fatalf("Close returned %v, want an error that names the hung disk", err)
	}

	d.Stop("n3")
	n, err := node.Start(t.Context(), d.NodeConfig("n1"))
	if err == nil {
		t.Fatal("n1 gave up its copies while n3 was down;", n.Close())
	}
	if !strings.Contains(err.Error(), d.b) || !strings.Contains(err.Error(), "node n3") {
		t.Fatalf("the refusal must name the disk and n3: %v", err)
	}

	d.Start("n3")
	d.Start("n1")
	if disk := d.disk(d.b); disk.Condition != datadir.Lost || !strings.Contains(disk.Why, "hangs") {
		t.Errorf("the hung disk is reported as %+v", disk)
	}
	d.awaitRepair(d.logs[1], 11)
	d.Stop("n3")
	cluster.Fill(t, d.writers[0], 10)
}

// A log without a spare goes on naming a node that has failed, and a node that it does not name is
// of no concern to it.
func TestOnlyTheMembersOfItsLogsDecideOnAHungDisk(t *testing.T) {
	d, fs := newTroubledDisks(t)
	d.Start("n4")
	d.Stop("n4")
	fs.hang(t, d.b)
	cluster.Fill(t, d.writers[1], 1)
	d.awaitProblem(report.DiskHung, d.b)
	_ = d.Nodes["n1"].Close() // it names the hung disk
	delete(d.Nodes, "n1")

	d.Stop("n3")
	_, err := d.Catalog().UpdateNode(t.Context(), "n3", func(r *meta.NodeRecord) error {
		r.Failed = true
		return nil
	})
	cluster.Must(t, err)
	n, err := node.Start(t.Context(), d.NodeConfig("n1"))
	if err == nil {
		t.Fatal("n1 gave up its copies although its logs name the failed n3;", n.Close())
	}
	if !strings.Contains(err.Error(), "node n3") {
		t.Fatalf("the refusal must name n3: %v", err)
	}

	d.Start("n3")
	d.Start("n1")
	d.awaitRepair(d.logs[1], 11)
}

func TestALogWithOneCopyKeepsOnlyItsOwnDisk(t *testing.T) {
	for _, onHungDisk := range []bool{false, true} {
		t.Run(fmt.Sprint("on the hung disk: ", onHungDisk), func(t *testing.T) {
			d, fs := newTroubledDisks(t)
			only := d.singleCopy(onHungDisk)
			fs.hang(t, d.b)
			cluster.Fill(t, d.writers[1], 1)
			d.awaitProblem(report.DiskHung, d.b)
			_ = d.Nodes["n1"].Close() // it names the hung disk
			delete(d.Nodes, "n1")

			if !onHungDisk {
				d.Start("n1")
				cluster.Check(t, d.Reader(d.client, only), 1, 10)
				return
			}
			n, err := node.Start(t.Context(), d.NodeConfig("n1"))
			if err == nil {
				t.Fatal("n1 gave up the only copy of a log;", n.Close())
			}
			if !strings.Contains(err.Error(), "log "+only+" has too few other nodes") {
				t.Fatalf("the refusal must name the log: %v", err)
			}
		})
	}
}

// singleCopy returns a log with ten records that only n1 has, on its first or second disk.
func (d *disks) singleCopy(onSecondDisk bool) string {
	for i := 0; ; i++ {
		log := fmt.Sprint("single", i)
		d.Create(d.client, log, btrlog.LogOptions{Replicas: 1, Nodes: []string{"n1"}, FlushAge: -time.Second})
		w := d.Writer(d.client, log)
		cluster.Fill(d.T, w, 10)
		if _, shard := d.state(log); (shard == 1) == onSecondDisk {
			return log
		}
		cluster.Must(d.T, d.client.Delete(d.T.Context(), log))
	}
}

func TestIdleDiskThatVanishesIsNoticed(t *testing.T) {
	d, _ := newTroubledDisks(t)
	cluster.Must(t, os.Rename(d.b, d.b+".away"))
	wait.For(t, "n1 reports the disk as lost", func() bool { return d.disk(d.b).Condition == datadir.Lost })
	d.awaitRepair(d.logs[1], 10)
}

// The shard of a lost disk needs a new store, and the only other disk has no space for one.
func TestLostDiskBesideAFullOne(t *testing.T) {
	for _, when := range []string{"while the node runs", "at the start"} {
		t.Run(when, func(t *testing.T) {
			d, fs := newTroubledDisks(t)
			if when == "at the start" {
				d.Stop("n1")
				fs.fill(d.a)
				d.dirs = []string{d.a}
				unmounted(t, func() { d.Start("n1") }, d.b)
				d.restartWithoutB() // a shard that waits for space must stop, and start again
			} else {
				fs.fill(d.a)
				d.awaitProblem(report.DiskFull, d.a)
				d.fs.below.Store(&d.b)
			}
			d.awaitProblem(report.DiskFull, "has lost its store")
			d.Stop("n3") // every commit needs n1
			cluster.Fill(t, d.writers[0], 10)

			d.Start("n3")
			fs.fill("")
			d.awaitRepair(d.logs[1], 10)
			d.awaitReady()
		})
	}
}

// replaceB restarts n1 with an empty second disk, and waits until it has repaired what it can.
func (d *disks) replaceB() {
	d.Stop("n1")
	cluster.Must(d.T, errors.Join(os.RemoveAll(d.b), os.Mkdir(d.b, 0o755)))
	d.Start("n1")
	d.awaitRepair(d.logs[1], 10)
}

func TestMarginsCountOutANodeInDoubt(t *testing.T) {
	d, _ := newTroubledDisks(t)
	d.replaceB()
	if l := d.protection(d.logs[1]); l.Appends.Nodes != 0 || l.Below == "" {
		t.Errorf("one more failure would leave the log unopenable, but the status says %+v", l.Result)
	}
	if l := d.protection(d.logs[0]); l.Appends.Nodes != 1 || l.Below != "" {
		t.Errorf("the sound disk's log may lose a node, but the status says %+v", l.Result)
	}
}

func TestHealerEndsTheDoubtAboutAnIdleLog(t *testing.T) {
	for _, writer := range []string{"alive", "dead"} {
		t.Run(writer, func(t *testing.T) {
			d, _ := newTroubledDisks(t, healing)
			if writer == "dead" {
				cluster.Must(t, d.client.Close()) // its writers end without closing their logs
			}
			d.replaceB()
			wait.Until(t, wait.Patience, func() string {
				if l := d.protection(d.logs[1]); l.Below != "" || len(l.Problems) > 0 {
					return fmt.Sprintf("the log to be whole again: %+v", l.Result)
				}
				return ""
			})
			d.Stop("n2")
			if writer == "alive" {
				cluster.Fill(t, d.writers[1], 1)
			}
			client := d.Client()
			tail := cluster.Fill(t, d.Writer(client, d.logs[1]), 1)
			cluster.Check(t, d.Reader(client, d.logs[1]), 1, tail)
		})
	}
}

// The last blocks of a file system are enough for the probe, but not for a shard's next file.
func TestDiskWithoutRoomForAShardIsNamed(t *testing.T) {
	d, fs := newTroubledDisks(t)
	d.NodeStore.ArchiveDown.Store(true) // so that no file becomes free
	fs.fill(filepath.Join(d.b, "shard-1"))
	wait.For(t, "n1 refuses appends", func() bool {
		cluster.AppendSizes(cluster.Patient(t), t, d.writers[1], 64<<10)
		return d.Nodes["n1"].Status().Detail[1].Core.Full
	})
	d.awaitProblem(report.DiskFull, d.b)
	d.awaitProblem(report.DiskReserveOnly, d.b+" is full; appends are refused")

	cluster.Must(t, d.client.Close()) // no append tells the restarted node that it is full
	d.Stop("n1")
	d.Start("n1")
	d.awaitProblem(report.DiskFull, d.b)
	if l := d.protection(d.logs[1]); l.Appends.Nodes != 0 {
		t.Errorf("the log cannot lose a node while n1 is full, but the status says %+v", l.Result)
	}

	fs.fill("")
	d.NodeStore.ArchiveDown.Store(false)
	d.awaitReady()
}
