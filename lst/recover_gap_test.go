package lst

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/lst/vfs"
)

var hotBackups = flag.Int("lst.backups", 30, "copies that TestHotBackupsBesideAWriter makes")

const keptByLedger = 400 // records, which fill a few files

func succeed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// fillNumber makes a batch from which the whole state follows.
func fillNumber(b *Batch, n uint64) {
	b.Append(sid(1), n, payload(1, int(n), 300))
	b.Append(sid(2), n, payload(2, int(n), 20))
	b.Put([]byte("last"), fmt.Append(nil, n))
	if n >= keptByLedger {
		b.Trim(sid(1), n+1-keptByLedger)
		b.Trim(sid(2), n+1-keptByLedger)
	}
}

func commitNumber(s *Store, n uint64, durability Durability) error {
	var b Batch
	fillNumber(&b, n)
	_, err := s.Commit(&b, durability)
	return err
}

// batchesIn checks that a view shows exactly the first batches of commitNumber, and counts them.
func batchesIn(t *testing.T, v View) uint64 {
	t.Helper()
	first, _ := v.Stat(sid(1))
	count := first.EOF
	for stream, size := range map[int]int{1: 300, 2: 20} {
		next := count - min(count, keptByLedger)
		it := v.Range(sid(stream), 0, 1<<62)
		for ; it.Next(); next++ {
			if it.Seq() != next || !bytes.Equal(it.Value(), payload(stream, int(next), size)) {
				t.Fatalf("stream %d of a copy with %d batches: want record %d, got %d", stream, count, next, it.Seq())
			}
		}
		if it.Err() != nil || next != count {
			t.Fatalf("stream %d of a copy with %d batches ends at %d: %v", stream, count, next, it.Err())
		}
	}
	last := ""
	v.KVs(nil, func(_, value []byte) bool {
		last = string(value)
		return true
	})
	if last != fmt.Sprint(count-1) {
		t.Fatalf("a copy with %d batches has the key of batch %s", count, last)
	}
	return count
}

// checkHotCopy opens a copy in every way, and reports whether it had a gap.
func checkHotCopy(t *testing.T, dir string, opt Options, acknowledged uint64) bool {
	t.Helper()
	r, err := OpenReadOnly(dir, opt)
	succeed(t, err)
	count := batchesIn(t, r.View())
	gap := r.Report().CutReason == overtaken
	succeed(t, r.Close())
	if count < acknowledged {
		t.Fatal(violation.Errorf("the copy has %d batches, but %d were acknowledged before it began",
			count, acknowledged))
	}
	in, err := Inspect(dir, opt)
	succeed(t, err)
	scan, err := in.Scan(nil)
	in.Close()
	succeed(t, errors.Join(err, in.Damage))
	if scan.DamageCount > 0 || scan.NotCompared != "" {
		t.Fatalf("want a clean scan of the copy, got %v %s", scan.Damages, scan.NotCompared)
	}
	// The first Open commits nothing, and makes the directory a store of its own.
	for round := range uint64(3) {
		s, _, err := Open(dir, opt)
		succeed(t, err)
		if got := batchesIn(t, s.View()); got != count+round/2 {
			t.Fatalf("open %d of a copy with %d batches finds %d", round+1, count, got)
		}
		if round == 1 {
			succeed(t, commitNumber(s, count, Forced))
		}
		succeed(t, s.Close())
	}
	return gap
}

// copyNewestFirst copies a store's segments as docs/format/LST.md says. It pauses after each read.
func copyNewestFirst(from vfs.FS, dir string, chunk int, pause func()) (_ map[string][]byte, err error) {
	names, err := from.List(dir)
	if err != nil {
		return nil, err
	}
	names = slices.DeleteFunc(names, func(name string) bool { return filepath.Ext(name) != segmentSuffix })
	open := map[string]vfs.File{}
	for _, name := range names {
		f, openErr := from.Open(filepath.Join(dir, name), vfs.ReadOnly)
		if openErr != nil {
			return nil, openErr
		}
		defer func() { err = errors.Join(err, f.Close()) }()
		open[name] = f
	}
	files := map[string][]byte{}
	buf := make([]byte, chunk)
	for _, name := range slices.Backward(names) {
		for ; ; pause() {
			n, err := open[name].ReadAt(buf, int64(len(files[name])))
			files[name] = append(files[name], buf[:n]...)
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				return nil, err
			}
		}
	}
	return files, nil
}

func diskWith(files map[string][]byte) *vfs.Mem {
	disk := vfs.NewMem(vfs.MemOptions{Seed: 1})
	for name, data := range files {
		disk.WriteFile("/db/"+name, data)
	}
	return disk
}

// overtakenCopy copies a store in Direct mode. The copy begins just before the first write at which
// begins returns true. After some reads of 4 KiB, it stands still for 200 commits.
func overtakenCopy(t *testing.T, begins func(*vfs.Mem) bool, reads int) (files map[string][]byte, acknowledged uint64) {
	disk := vfs.NewMem(vfs.MemOptions{Seed: 1})
	held := &heldFS{FS: disk}
	s := mustOpen(t, "/db", gapOptions(held))
	var committed uint64
	var err error
	read, finish := iter.Pull(func(yield func(int) bool) {
		files, err = copyNewestFirst(disk, "/db", 4096, func() { yield(0) })
	})
	held.hold(func() error {
		if acknowledged == 0 && committed > 0 && begins(disk) {
			acknowledged = committed
			for range reads {
				read()
			}
		}
		return nil
	}, nil)
	for ; acknowledged == 0 || committed < acknowledged+200; committed++ {
		succeed(t, commitNumber(s, committed, Forced))
	}
	finish()
	succeed(t, errors.Join(err, s.Close()))
	return files, acknowledged
}

func gapOptions(disk vfs.FS) Options {
	return Options{FS: disk, Mode: Direct, SegmentBytes: 64 << 10, SnapshotRecords: 50, Inline: true}
}

// thirdFile returns a condition that holds when that file is filled, and has a header or not.
func thirdFile(hasHeader bool) func(*vfs.Mem) bool {
	return func(disk *vfs.Mem) bool {
		data, err := disk.ReadFile(segmentPath("/db", 3))
		return err == nil && len(data) == 64<<10 && (data[0] != 0) == hasHeader
	}
}

// The third file is made ahead, when the second has just come into use. It has 16 reads.
func TestHotBackupThatTheWriterOvertakes(t *testing.T) {
	for name, c := range map[string]struct {
		hasHeader bool
		reads     int
	}{
		"before a header":      {hasHeader: false, reads: 1},
		"before a link":        {hasHeader: true, reads: 2},
		"in the active file":   {hasHeader: true, reads: 16 + 3},
		"in front of an index": {hasHeader: true, reads: 16 + 2},
	} {
		t.Run(name, func(t *testing.T) {
			files, acknowledged := overtakenCopy(t, thirdFile(c.hasHeader), c.reads)
			if !checkHotCopy(t, "/db", gapOptions(diskWith(files)), acknowledged) {
				t.Fatal("the copy reports no gap")
			}

			// In the writer's own directory, the same bytes are damage.
			files[lockName] = nil
			wantDamage(t, diskWith(files))
		})
	}
}

// wantDamage expects an error from an open, or else from a read.
func wantDamage(t *testing.T, disk vfs.FS) {
	t.Helper()
	r, err := OpenReadOnly("/db", gapOptions(disk))
	if err == nil {
		for _, stream := range []int{1, 2} {
			it := r.View().Range(sid(stream), 0, 1<<62)
			for it.Next() {
			}
			err = errors.Join(err, it.Err())
		}
		succeed(t, r.Close())
	}
	var damage *Corruption
	if !errors.As(err, &damage) {
		t.Fatalf("want a report of damage, got %v", err)
	}
}

// Only zeros in the last file of a running store can come from an overtaken copy.
func TestDamageInACopyIsNoGap(t *testing.T) {
	disk := vfs.NewMem(vfs.MemOptions{Seed: 1})
	s := mustOpen(t, "/db", gapOptions(disk))
	for n := uint64(0); s.Stats().Active < 2 || s.room() > s.active.size/2; n++ {
		succeed(t, commitNumber(s, n, Forced))
	}
	filesOf := func(dir string) map[string][]byte {
		files, err := copyNewestFirst(disk, dir, 1<<20, func() {})
		succeed(t, err)
		return files
	}
	running := filesOf("/db")
	succeed(t, s.Backup(t.Context(), "/backup"))
	succeed(t, s.Close())

	zeros := func(data []byte) { clear(data[8192:16384]) }
	for name, c := range map[string]struct {
		files  map[string][]byte
		number uint32
		damage func([]byte)
	}{
		"zeros in an older file":  {running, 1, zeros},
		"no header in older file": {running, 1, func(data []byte) { clear(data[:4096]) }},
		"no header in the active": {running, 2, func(data []byte) { clear(data[:4096]) }},
		"noise":                   {running, 2, func(data []byte) { copy(data[8192:], payload(9, 9, 8192)) }},
		"zeros after a Close":     {filesOf("/db"), 2, zeros},
		"zeros in a Backup":       {filesOf("/backup"), 2, zeros},
		"one bit":                 {running, 2, func(data []byte) { data[8192+100] ^= 1 }},
	} {
		t.Run(name, func(t *testing.T) {
			damaged := diskWith(c.files)
			data := slices.Clone(c.files[segmentName(c.number)])
			c.damage(data)
			damaged.WriteFile(segmentPath("/db", c.number), data)
			wantDamage(t, damaged)
		})
	}
}

// keptIfFailed returns a directory that outlives a failed test, because no seed repeats a race.
func keptIfFailed(t *testing.T) string {
	dir, err := os.MkdirTemp("", "lst-copy-")
	succeed(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the last copy stays in %s", dir)
			return
		}
		succeed(t, os.RemoveAll(dir))
	})
	return dir
}

// backUpBesideWriter makes copies of real files. The writer commits in bursts, which begin before
// and during each copy.
func backUpBesideWriter(t *testing.T, mode Mode, copies int) {
	dir := t.TempDir()
	to := keptIfFailed(t)
	opt := Options{Mode: mode, SegmentBytes: 64 << 10, SnapshotRecords: 200}
	s := mustOpen(t, dir, opt)
	succeed(t, commitNumber(s, 0, Forced))
	var acknowledged atomic.Uint64
	acknowledged.Store(1)
	bursts := make(chan int)
	done := make(chan error, 1)
	go func() {
		var err error
		for burst := range bursts {
			for ; burst > 0 && err == nil; burst-- {
				n := acknowledged.Load()
				err = commitNumber(s, n, Durability(n%8/7))
				acknowledged.Add(1)
			}
		}
		done <- err
	}()
	defer func() {
		close(bursts)
		succeed(t, errors.Join(<-done, s.Close()))
	}()

	random := rand.New(rand.NewPCG(1, uint64(mode)))
	perFile := map[Mode]int{Buffered: 150, Direct: 14}[mode] // commits
	gaps := 0
	restarts := 0
	for made := 0; made < copies; {
		bursts <- 1 + random.IntN(2*perFile)
		if random.IntN(4) > 0 {
			bursts <- 1 // it waits for the burst before it
		}
		before := acknowledged.Load()
		reads := 0
		stall := random.IntN(6)
		files, err := copyNewestFirst(vfs.OS, dir, 4096<<random.IntN(4), func() {
			if reads == stall {
				bursts <- random.IntN(perFile)
				bursts <- 2
			}
			reads++
		})
		if errors.Is(err, fs.ErrNotExist) && restarts < 100+copies { // a file was dropped before it was open
			restarts++
			continue
		}
		succeed(t, errors.Join(err, os.RemoveAll(to), os.Mkdir(to, 0o755)))
		for name, data := range files {
			succeed(t, os.WriteFile(filepath.Join(to, name), data, 0o644))
		}
		if checkHotCopy(t, to, opt, before) {
			gaps++
		}
		made++
	}
	t.Logf("%d copies open, each at one point in time; the writer overtook %d, and started %d files; "+
		"%d copies began again because a file was dropped", copies, gaps, s.Stats().Active, restarts)
}

func TestHotBackupsBesideAWriter(t *testing.T) {
	t.Run("buffered", func(t *testing.T) { backUpBesideWriter(t, Buffered, *hotBackups/2) })
	t.Run("direct", func(t *testing.T) { backUpBesideWriter(t, Direct, *hotBackups/2) })
}
