package archive

import (
	"maps"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// copiesOf counts the distinct LSNs of each label. It calls during at the first copy.
func copiesOf(t *testing.T, a *Archive, wm Watermark, during func()) map[protocol.Epoch]int {
	t.Helper()
	counts := map[protocol.Epoch]int{}
	seen := map[[2]uint64]bool{}
	for c, err := range a.Reader(plan(1, 1, 1, 1, 1, 0).Log).Copies(t.Context(), 1, 10_000, wm) {
		if err != nil {
			t.Fatal(err)
		}
		checkRecord(t, c.Record, c.Label, c.LSN)
		if len(seen) == 0 {
			during()
		}
		if id := [2]uint64{uint64(c.Label), uint64(c.LSN)}; !seen[id] {
			seen[id] = true
			counts[c.Label]++
		}
	}
	return counts
}

func packAlone(t *testing.T, a *Archive, p protocol.Segment) {
	t.Helper()
	if err := a.FlushPack(t.Context(), []PackPlan{{p, sourceOf(p)}})[0].Err; err != nil {
		t.Fatal(err)
	}
}

func TestCopiesOverlapUnlessVoid(t *testing.T) {
	a := newArchive(t, newFaulty(), Options{MaxObjects: 3})
	flush(t, a, plan(1, 1, 1, 20, 5, 0)) // void from LSN 11
	flush(t, a, plan(2, 11, 11, 30, 30, 0))
	flush(t, a, plan(7, 12, 12, 13, 13, 0))
	packAlone(t, a, plan(8, 25, 25, 27, 27, 0))
	wm := Watermark{30, 2, protocol.History{{Epoch: 1, Start: 1}, {Epoch: 2, Start: 11}}}
	want := map[protocol.Epoch]int{1: 10, 2: 20, 7: 2, 8: 3}
	if got := copiesOf(t, a, wm, func() {}); !maps.Equal(got, want) {
		t.Errorf("got %v copies by label, want %v", got, want)
	}
}

func TestCopiesGoOnBehindDamage(t *testing.T) {
	a := newArchive(t, newFaulty(), Options{})
	p := plan(1, 1, 1, 2000, 2000, 0)
	flush(t, a, p)
	key := a.KeyString(keys(t, a)[0])
	body, info, err := objstore.ReadAll(t.Context(), a.store, key, 1<<30)
	if err != nil {
		t.Fatal(err)
	}
	body[headBytes+10]++
	if _, err := a.store.Put(t.Context(), key, body, info.Metadata, objstore.Always()); err != nil {
		t.Fatal(err)
	}
	readable := 0
	r := a.Reader(p.Log)
	for lsn := range p.Last {
		if _, err := r.Read(t.Context(), lsn+1, Watermark{}, nil); err == nil {
			readable++
		}
	}
	if got := copiesOf(t, a, Watermark{}, func() {})[1]; got != readable || got%2000 == 0 {
		t.Errorf("%d copies of %d readable records", got, readable)
	}
}

func TestCopiesFollowAnObjectIntoAPack(t *testing.T) {
	a := newArchive(t, newFaulty(), Options{})
	for lsn := protocol.LSN(1); lsn <= 100; lsn++ { // more than is read ahead
		flush(t, a, plan(1, lsn, lsn, lsn, lsn, 0))
	}
	if got := copiesOf(t, a, Watermark{}, func() {
		if err := a.store.Delete(t.Context(), a.KeyString(keys(t, a)[99])); err != nil {
			t.Fatal(err)
		}
		packAlone(t, a, plan(1, 100, 100, 100, 100, 0))
	}); got[1] != 100 {
		t.Errorf("got %v copies by label, want all 100 of label 1, although the last has moved to a pack", got)
	}
}
