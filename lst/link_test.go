package lst

import (
	"runtime"
	"sync/atomic"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/lst/vfs"
)

// syncing calls during once, while the file of that path is being synced.
type syncing struct {
	*vfs.Mem
	path   atomic.Pointer[string]
	during func()
}

type syncingFile struct {
	vfs.File
	d    *syncing
	path string
}

func (d *syncing) Create(name string, flag vfs.Flag) (vfs.File, error) {
	f, err := d.Mem.Create(name, flag)
	return syncingFile{f, d, name}, err
}

func (d *syncing) Open(name string, flag vfs.Flag) (vfs.File, error) {
	f, err := d.Mem.Open(name, flag)
	if err != nil {
		return nil, err
	}
	return syncingFile{f, d, name}, nil
}

func (f syncingFile) Sync() error {
	if path := f.d.path.Load(); path != nil && *path == f.path && f.d.path.CompareAndSwap(path, nil) {
		f.d.during()
	}
	return f.File.Sync()
}

// A segment begins while a snapshot is synced, and its link names the snapshot before. When the new
// one is durable, the segments of the old one are dropped. A crash after that must find the new
// one.
func TestSegmentThatNamesADroppedSnapshot(t *testing.T) {
	d := &syncing{Mem: vfs.NewMem(vfs.MemOptions{Seed: 1})}
	s := mustOpen(t, "/q", Options{FS: d, SegmentBytes: 64 << 10})
	seq := uint64(0)
	roll := func() { // appends until the next segment begins
		for at := s.Stats().Active; s.Stats().Active == at; seq++ {
			appendOne(t, s, sid(1), seq, payload(1, int(seq), 1000), Acknowledged)
		}
	}
	roll()
	if err := s.Snapshot(); err != nil {
		t.Fatal(err)
	}
	roll()
	s.reclaimMu.Lock() // the store must not do it by itself
	var b Batch
	b.Trim(sid(1), seq)
	if _, err := s.Commit(&b, Acknowledged); err != nil {
		t.Fatal(err)
	}
	first := seq
	// The snapshot goes into the active segment. Other files are synced beside it, for segments to
	// come.
	active := segmentPath("/q", s.Stats().Active)
	d.during = roll
	d.path.Store(&active)
	n, err := s.reclaim()
	s.reclaimMu.Unlock()
	if n == 0 || err != nil {
		t.Fatalf("%d segments dropped, %v", n, err)
	}
	last := seq
	if last == first {
		t.Fatal("nothing was written while the snapshot was synced")
	}
	for name, disk := range map[string]*vfs.Mem{"a kill": d.Clone(), "a loss of power": d.Crash()} {
		c, _, err := Open("/q", Options{FS: disk, SegmentBytes: 64 << 10})
		if err != nil {
			t.Fatalf("after %s: %v", name, err)
		}
		if st, _ := c.View().Stat(sid(1)); st.First < first && st.Count > 0 || name == "a kill" && st.EOF != last {
			t.Fatalf("after %s: %+v, trimmed below %d, written up to %d", name, st, first, last)
		}
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// A store opens from any moment of the life of another one that writes, trims, takes snapshots and
// drops, and has all that was acknowledged.
func TestKillAtAnyMomentOfALife(t *testing.T) {
	for _, mode := range []Mode{Buffered, Direct} {
		d := vfs.NewMem(vfs.MemOptions{Seed: 1})
		s := mustOpen(t, "/q", Options{FS: d, Mode: mode, MinSegmentBytes: 32 << 10, SnapshotRecords: 300})
		stop, done := make(chan struct{}), make(chan error, 1)
		go func() {
			var b Batch
			for seq := uint64(0); ; seq++ {
				select {
				case <-stop:
					done <- nil
					return
				default:
				}
				b.Reset()
				b.Append(sid(1), seq, payload(1, int(seq), 700))
				if seq%20 == 19 {
					b.Trim(sid(1), seq-3)
				}
				if _, err := s.Commit(&b, Acknowledged); err != nil {
					done <- err
					return
				}
			}
		}()
		for kills := 0; kills < 300 || s.Stats().Dropped < 20; kills++ {
			st, _ := s.View().Stat(sid(1))
			c, _, err := Open("/q", Options{FS: d.Clone(), Inline: true})
			if err != nil {
				t.Fatalf("mode %d, kill %d: %v", mode, kills, err)
			}
			if got, _ := c.View().Stat(sid(1)); got.EOF < st.EOF {
				t.Fatal(violation.Errorf("mode %d, kill %d: records up to %d, %d were acknowledged",
					mode, kills, got.EOF, st.EOF))
			}
			if err := c.Close(); err != nil {
				t.Fatal(err)
			}
			runtime.Gosched()
		}
		close(stop)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
