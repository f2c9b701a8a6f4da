package lst

import (
	"errors"
	"fmt"
	"testing"

	"github.com/btrlog/btrlog/lst/vfs"
)

// KVs reads one moment even if its callback overwrites, deletes and creates keys. The test nests
// more calls than there are reader slots.
func TestKVsReadOneMoment(t *testing.T) {
	opt := Options{FS: vfs.NewMem(vfs.MemOptions{Seed: 1}), SegmentBytes: 256 << 10, SnapshotRecords: 10,
		SnapshotBytes: 4 << 10, Inline: true}
	s := mustOpen(t, "/db", opt)
	v := s.View()
	list := func() string {
		out := ""
		v.KVs([]byte("k"), func(key, val []byte) bool { out += fmt.Sprintf("%s=%s ", key, val); return true })
		return out
	}
	var b Batch
	change := func(round int) {
		b.Reset()
		b.Put([]byte("k1"), fmt.Appendf(nil, "%d", round))
		b.Put([]byte("k5"), fmt.Appendf(nil, "%0*d", 1+round%40, round))
		if round%2 == 0 {
			b.Delete([]byte("k3"))
			b.Put([]byte("k4"), nil)
		} else {
			b.Put([]byte("k3"), fmt.Appendf(nil, "%d", round))
			b.Delete([]byte("k4"))
		}
		b.Put(fmt.Appendf(nil, "k%d", 6+round%3), fmt.Appendf(nil, "%d", round))
		b.Delete(fmt.Appendf(nil, "k%d", 6+(round+1)%3))
		if _, err := s.Commit(&b, Acknowledged); err != nil {
			t.Fatal(err)
		}
	}
	change(0)
	round := 0
	var nest func(depth int)
	nest = func(depth int) {
		want, got, deeper := list(), "", depth > 0
		v.KVs([]byte("k"), func(key, val []byte) bool {
			got += fmt.Sprintf("%s=%s ", key, val)
			for range 3 {
				round++
				change(round)
			}
			if deeper {
				deeper = false
				nest(depth - 1)
			}
			return true
		})
		if got != want {
			t.Fatalf("the call saw %q, at its beginning there was %q", got, want)
		}
	}
	nest(3 * readerSlots)
	if _, err := v.GetKV([]byte("k4"), nil); (round%2 == 0) != (err == nil) || err != nil &&
		!errors.Is(err, ErrNotFound) {
		t.Fatalf("round %d: k4: %v", round, err)
	}
	now, n := list(), 0
	v.KVs(nil, func(_, _ []byte) bool { n++; return true })
	if s.Stats().KVs != n {
		t.Fatalf("%d key-values are counted, there are %s", s.Stats().KVs, now)
	}
	if r, err := OpenReadOnly("/db", opt); err != nil {
		t.Fatal(err)
	} else if v = r.View(); list() != now {
		t.Fatalf("on disk there is %s, in memory %s", list(), now)
	}
	// With the next batch nothing is left of what only those calls needed.
	change(round + 1)
	s.index.kvs.ascend(nil, func(e *kvEntry) bool {
		if e.gone || e.old.Load() != nil {
			t.Errorf("%s is kept for nobody: deleted %v", e.key, e.gone)
		}
		return true
	})
}

// A key that is deleted and set again while somebody still reads its old value is in the next
// snapshot, although a base was written in between.
func TestKeySetAgainBesideAReaderIsKept(t *testing.T) {
	d := vfs.NewMem(vfs.MemOptions{Seed: 1})
	opt := Options{FS: d, SegmentBytes: 256 << 10, Inline: true}
	s := mustOpen(t, "/db", opt)
	var b Batch
	commit := func(fill func()) {
		t.Helper()
		b.Reset()
		fill()
		if _, err := s.Commit(&b, Forced); err != nil {
			t.Fatal(err)
		}
	}
	commit(func() { b.Put([]byte("a"), []byte("1")); b.Put([]byte("b"), []byte("1")) })
	s.View().KVs(nil, func(key, value []byte) bool {
		commit(func() { b.Delete([]byte("b")) })
		s.snapshot.wantBase = true
		if err := s.Snapshot(); err != nil {
			t.Fatal(err)
		}
		commit(func() { b.Put([]byte("b"), []byte("2")) })
		return false
	})
	if err := s.Snapshot(); err != nil {
		t.Fatal(err)
	}
	d.Kill()
	s = mustOpen(t, "/db", opt)
	if v, err := s.View().GetKV([]byte("b"), nil); err != nil || string(v) != "2" {
		t.Fatalf("%q %v", v, err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}
