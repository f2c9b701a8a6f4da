package lst

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/lst/vfs"
)

// shown is everything that a view shows.
func shown(t *testing.T, v View) string {
	t.Helper()
	var b strings.Builder
	v.Streams(nil, func(id StreamID) bool {
		st, ok := v.Stat(id)
		fmt.Fprintf(&b, "stream %v %+v %v\n", id, st, ok)
		it := v.Range(id, 0, 1<<62)
		for it.Next() {
			fmt.Fprintf(&b, "%d %x\n", it.Seq(), checksum(it.Value()))
		}
		if err := it.Err(); err != nil {
			t.Fatalf("range of stream %v: %v", id, err)
		}
		return true
	})
	v.KVs(nil, func(key, val []byte) bool {
		fmt.Fprintf(&b, "%s = %x\n", key, val)
		return true
	})
	if err := v.Err(); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// differs describes the first difference between a view and its expected contents.
func differs(got, want string) string {
	g, w := strings.Split(got, "\n"), strings.Split(want, "\n")
	for i := 0; ; i++ {
		if i >= len(g) || i >= len(w) || g[i] != w[i] {
			return fmt.Sprintf("line %d of %d is %q, want %q of %d", i, len(g), g[i:min(i+1, len(g))],
				w[i:min(i+1, len(w))], len(w))
		}
	}
}

// churn commits rounds of batches that use every kind of operation.
func churn(t *testing.T, s *Store, from, rounds int) {
	t.Helper()
	var b Batch
	for k := from; k < from+rounds; k++ {
		b.Reset()
		st, _ := s.View().Stat(sid(1))
		if k%7 == 3 {
			b.Truncate(sid(1), st.EOF-2)
			st.EOF -= 2
		}
		if k%10 == 9 {
			b.Trim(sid(1), st.EOF-min(st.EOF, 20))
			b.DeleteStream(sid(2))
		}
		for i := range uint64(4) {
			b.Append(sid(1), st.EOF+i, payload(1, k, 300))
		}
		b.Append(sid(2), uint64(k), payload(2, k, 50))
		if k == 0 {
			b.Append(sid(3), 0, []byte("keeps all segments"))
		}
		b.Put(fmt.Append(nil, "key ", k%20), fmt.Append(nil, k))
		b.Delete(fmt.Append(nil, "key ", (k+5)%20))
		if _, err := s.Commit(&b, Durability(k%3/2)); err != nil {
			t.Fatalf("round %d: %v", k, err)
		}
	}
}

// The copy matches the view despite later commits and drops, and accepts new commits.
func TestBackupHoldsTheView(t *testing.T) {
	for _, mode := range []Mode{Buffered, Direct} {
		_, opt := memStore(3, mode)
		s := mustOpen(t, "/db", opt)
		for round := range 8 {
			v, err := s.Frozen()
			if err != nil {
				t.Fatal(err)
			}
			want := shown(t, v.View)
			churn(t, s, 100*round, 40*round)
			if _, err := s.Reclaim(); err != nil {
				t.Fatal(err)
			}
			dir := fmt.Sprint("/copy", round)
			if err := v.Backup(context.Background(), dir); err != nil {
				t.Fatalf("mode %d, round %d: %v", mode, round, err)
			}
			if err := v.Close(); err != nil {
				t.Fatal(err)
			}
			if err := v.Backup(context.Background(), dir+"x"); !errors.Is(err, ErrClosed) {
				t.Fatalf("backup of a closed view: %v", err)
			}
			in, err := Inspect(dir, opt)
			if err != nil {
				t.Fatal(err)
			}
			if rep, err := in.Scan(nil); err != nil || in.Damage != nil || rep.DamageCount > 0 ||
				rep.NotCompared != "" {
				t.Fatalf("mode %d, round %d: %v %v, %+v", mode, round, err, in.Damage, rep)
			}
			in.Close()
			other := opt
			other.Mode = Mode(round % 2)
			c := mustOpen(t, dir, other)
			if got := shown(t, c.View()); got != want {
				t.Fatalf("mode %d, round %d: the copy: %s", mode, round, differs(got, want))
			}
			churn(t, c, 1000, 50)
			want = shown(t, c.View())
			if err := c.Close(); err != nil {
				t.Fatal(err)
			}
			c = mustOpen(t, dir, other)
			if got := shown(t, c.View()); got != want {
				t.Fatalf("mode %d, round %d: the copy, later: %s", mode, round, differs(got, want))
			}
			if err := c.Close(); err != nil {
				t.Fatal(err)
			}
		}
		if s.Stats().Dropped == 0 || s.Stats().Backups != 0 || s.Stats().FrozenViews != 0 {
			t.Fatalf("%+v", s.Stats())
		}
	}
}

// A store whose segment was torn by a power failure can be backed up.
func TestBackupBehindATear(t *testing.T) {
	torn := 0
	for seed := range uint64(30) {
		d, opt := memStore(seed, Mode(seed%2))
		churn(t, mustOpen(t, "/db", opt), 0, 30+int(seed))
		opt.FS = d.Crash()
		s, rep, err := Open("/db", opt)
		if err != nil {
			t.Fatal(err)
		}
		if rep.CutFile != "" {
			torn++
		}
		for round := range 3 {
			dir := fmt.Sprint("/copy", round)
			if err := s.Backup(context.Background(), dir); err != nil {
				t.Fatalf("seed %d, round %d: %v", seed, round, err)
			}
			if got, want := shown(t, mustOpen(t, dir, opt).View()), shown(t, s.View()); got != want {
				t.Fatalf("seed %d, round %d: the copy: %s", seed, round, differs(got, want))
			}
			churn(t, s, 1000+100*round, 30*round+1)
		}
	}
	if torn < 5 {
		t.Fatalf("only %d stores were torn", torn)
	}
}

// The power fails at each write of a backup, of its cleanup after an error, and of the first use of
// the copy. The copy is complete or does not open, and acknowledged data survives.
func TestCrashAtEveryWriteOfABackup(t *testing.T) {
	for _, mode := range []Mode{Buffered, Direct} {
		for _, fails := range []bool{false, true} {
			crashes, whole := 0, 0
			for at := int64(0); ; at++ {
				d, opt := memStore(uint64(at)+1, mode)
				s := mustOpen(t, "/db", opt)
				churn(t, s, 0, 40)
				for k := 40; !s.successorNamed; k++ { // the copy's last frame names a file that is not copied
					churn(t, s, k, 1)
				}
				want := shown(t, s.View())
				if fails { // what makes the copy whole
					d.Inject(vfs.Fault{Ops: vfs.OpSyncDir, Path: "/copy", After: 2, Times: 1, Err: syscall.EIO})
				}
				d.CrashAfter(at)
				err := s.Backup(context.Background(), "/copy")
				used := err == nil && useCopy(opt)
				if !d.Crashed() {
					if crashes < 12 || whole == 0 || fails == (err == nil) {
						t.Fatalf("mode %d: %d crashes, %d whole copies, %v", mode, crashes, whole, err)
					}
					break
				}
				crashes++
				for range 40 { // each keeps another part of what was not synced
					opt.FS, opt.Existing = d.Crash(), true
					c, _, openErr := Open("/copy", opt)
					if openErr != nil {
						if err == nil {
							t.Fatalf("mode %d, crash in operation %d: the copy is lost: %v", mode, at, openErr)
						}
						continue
					}
					whole++
					got, after := shown(t, c.View()), want+"used = \n"
					if got != want && got != after || used && got != after {
						t.Fatalf("mode %d, crash in operation %d, backup %v: the copy: %s", mode, at, err,
							differs(got, want))
					}
				}
			}
		}
	}
}

// useCopy commits to a copy, and reports whether that was acknowledged.
func useCopy(opt Options) bool {
	c, _, err := Open("/copy", opt)
	if err != nil {
		return false
	}
	var b Batch
	b.Put([]byte("used"), nil)
	_, err = c.Commit(&b, Forced)
	return err == nil
}

// A backup that fails, or whose context ends, leaves nothing behind, and the store continues.
func TestBackupFails(t *testing.T) {
	d, opt := memStore(5, Buffered)
	held := &heldFS{FS: d}
	opt.FS = held
	s := mustOpen(t, "/db", opt)
	churn(t, s, 0, 60)
	names := func(dir string) string {
		all, err := d.List(dir)
		if err != nil {
			t.Fatal(err)
		}
		return fmt.Sprint(all)
	}
	if err := s.Backup(context.Background(), "/db"); !errors.Is(err, ErrInvalid) {
		t.Errorf("backup into the store itself: %v", err)
	}
	clean := func(failed int) {
		if failed == 0 {
			t.Fatal("no backup has failed")
		}
		for _, name := range strings.Fields(strings.Trim(names("/copy"), "[]")) {
			if err := d.Remove(filepath.Join("/copy", name)); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, ops := range []vfs.Op{vfs.OpWrite, vfs.OpSync, vfs.OpSyncDir, vfs.OpCreate, vfs.OpRemove} {
		for after := range 6 {
			d.Inject(vfs.Fault{Ops: ops, Path: "/copy", After: after, Times: 1, Err: syscall.ENOSPC})
			err := s.Backup(context.Background(), "/copy")
			d.ClearFaults()
			if err == nil {
				clean(after) // it has fewer of them
				break
			}
			if left := names("/copy"); left != "[]" || !errors.Is(err, syscall.ENOSPC) {
				t.Fatalf("operation %v number %d: %v, left: %s", ops, after, err, left)
			}
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	writes, left := 0, []int64{}
	held.hold(func() error {
		if writes++; writes == 2 {
			cancel()
		}
		left = append(left, s.Stats().BackupBytesLeft)
		return nil
	}, nil)
	err := s.Backup(ctx, "/copy")
	held.hold(nil, nil)
	if !errors.Is(err, context.Canceled) || names("/copy") != "[]" || len(left) != 2 || left[0] <= left[1] ||
		left[1] <= 0 {
		t.Fatalf("%v, left: %s; there were %v bytes to copy", err, names("/copy"), left)
	}
	churn(t, s, 60, 20)
	if err := s.Backup(context.Background(), "/copy"); err != nil {
		t.Fatal(err)
	}
	if err := s.Backup(context.Background(), "/copy"); !errors.Is(err, ErrInvalid) {
		t.Fatalf("backup into a directory with a backup: %v", err)
	}
}

// backUp copies the store beside the writer (TestModelBesideWriter) and compares each copy with the
// batch that it ends with.
func (b *besideRun) backUp(r *rand.Rand) {
	disk := b.opt.FS.(*vfs.Mem)
	for n := 0; int(b.done.Load()) < len(b.batches); n++ {
		dir, lo := fmt.Sprint("/copy", n), int(b.done.Load())
		if err := b.s.Backup(context.Background(), dir); err != nil {
			b.fail("backup: %v", err)
			return
		}
		hi := int(b.begun.Load())
		c, err := OpenReadOnly(dir, b.opt)
		if err != nil {
			b.fail("open of a backup: %v", err)
			return
		}
		batch := b.keyValues(c.View(), lo, func() int { return hi })
		if d := b.stillAt(c.View(), batch, r); d != "" {
			b.fail("a backup behind batch %d: %s", batch, d)
		}
		c.Close()
		names, err := disk.List(dir)
		for _, name := range names {
			err = errors.Join(err, disk.Remove(filepath.Join(dir, name)))
		}
		if err != nil {
			b.fail("%v", err)
		}
		b.backups.Add(1)
	}
}

// Closing the store ends a backup.
func TestBackupEndsWithClose(t *testing.T) {
	held := &heldFS{FS: vfs.NewMem(vfs.MemOptions{Seed: 7})}
	s, _, err := Open("/db", Options{FS: held, SegmentBytes: minSegmentBytes})
	if err != nil {
		t.Fatal(err)
	}
	churn(t, s, 0, 60)
	var first atomic.Bool
	copying, closed := make(chan struct{}), make(chan error)
	held.hold(func() error {
		if s.Stats().BackupBytesLeft > 0 && first.CompareAndSwap(false, true) {
			close(copying)
			if err := <-closed; err != nil {
				return err
			}
		}
		return nil
	}, nil)
	go func() { <-copying; closed <- s.Close() }()
	if err := s.Backup(context.Background(), "/copy"); !errors.Is(err, ErrClosed) {
		t.Fatalf("backup of a store that was closed: %v", err)
	}
}
