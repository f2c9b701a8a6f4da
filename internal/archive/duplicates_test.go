package archive

import (
	"bytes"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/memory"
)

// A range that is in several packs, whole or in part, is lost only when all copies are: a reader
// tries each of them, and merging does not leave out the good one for being a duplicate.
func TestOneGoodCopyIsEnough(t *testing.T) {
	const last = 9
	// Each pack holds LSNs 1 to last of log 1 in the same members, or in one where whole is its
	// number, and a log of its own.
	for _, whole := range []int{-1, 0, mergeFan - 1} {
		for good := range mergeFan {
			s := memory.New(memory.Options{})
			a := newArchive(t, s, Options{})
			for i := range mergeFan {
				plans := []PackPlan{
					packPlan(1, 1, 1, 4), packPlan(1, 1, 5, last), packPlan(protocol.LogID(i+2), 1, 1, 3),
				}
				if i == whole {
					plans = []PackPlan{packPlan(1, 1, 1, last), packPlan(protocol.LogID(i+2), 1, 1, 3)}
				}
				before := packNames(t, a)
				flushPack(t, a, plans...)
				if i == good {
					continue
				}
				for _, name := range packNames(t, a) {
					if !slices.Contains(before, name) {
						damageMembers(t, a, name, 1)
					}
				}
			}
			check := func() {
				t.Helper()
				a := newArchive(t, s, Options{}) // nothing is cached
				checkLog(t, a, 1, 1, last, 1)
				for i := range mergeFan {
					checkLog(t, a, protocol.LogID(i+2), 1, 3, 1)
				}
			}
			check()
			if r, err := a.MergePacks(t.Context(), inFuture, keepAll); err != nil || r.Merged != mergeFan {
				t.Fatalf("%+v, %v", r, err)
			}
			if r, err := a.MergePacks(t.Context(), inFuture, keepAll); err != nil || r.Deleted != mergeFan {
				t.Fatalf("%+v, %v", r, err)
			}
			check()
			if t.Failed() {
				t.Fatalf("good copy %d, whole copy %d", good, whole)
			}
		}
	}
}

// damageMembers flips a bit in the first record of each member of a log.
func damageMembers(t *testing.T, a *Archive, name string, log protocol.LogID) {
	t.Helper()
	rc, _, err := a.store.Get(t.Context(), name, objstore.Range{})
	if err != nil {
		t.Fatal(err)
	}
	b, err := io.ReadAll(rc)
	if err != nil {
		t.Fatal(err)
	}
	members, err := a.packDirectory(t.Context(), mustPack(t, a, name))
	if err != nil {
		t.Fatal(err)
	}
	whole := bytes.Clone(b)
	for _, m := range members {
		if m.key.Log == log {
			b[m.offset+m.size/2-20] ^= 1
		}
	}
	if bytes.Equal(whole, b) {
		t.Fatalf("%s holds nothing of log %v", name, log)
	}
	if _, err := a.store.Put(t.Context(), name, b, nil, objstore.Always()); err != nil {
		t.Fatal(err)
	}
}

// TestDoubledSegmentsAreCollected: of segments that others hold whole, only the largest stays, once
// it was read. What has another label, or is held in part, stays too.
func TestDoubledSegmentsAreCollected(t *testing.T) {
	for _, damaged := range []bool{false, true} {
		s := memory.New(memory.Options{Now: time.Now})
		a := newArchive(t, s, Options{})
		whole, next, other := plan(1, 1, 1, 40, 40, 0), plan(1, 41, 41, 50, 50, 0), plan(2, 1, 1, 10, 10, 0)
		overlaps := plan(1, 1, 36, 45, 45, 0)
		stay := []protocol.Segment{whole, next, other, overlaps}
		duplicates := []protocol.Segment{plan(1, 1, 1, 10, 10, 0), plan(1, 1, 1, 20, 5, 0), plan(1, 1, 1, 40, 39, 0),
			plan(1, 1, 11, 20, 20, 0), plan(1, 1, 30, 40, 40, 0)}
		for _, p := range slices.Concat(stay, duplicates) {
			flush(t, a, p)
		}
		all := keys(t, a)
		if len(all) != len(stay)+len(duplicates) {
			t.Fatalf("%d objects", len(all))
		}
		for _, k := range all {
			if damaged && k.First == 1 && k.Last == 40 && k.Kind == Committed {
				b, info, err := objstore.ReadAll(t.Context(), s, a.KeyString(k), 1<<30)
				if err != nil {
					t.Fatal(err)
				}
				b[len(b)/2] ^= 1
				if _, err := s.Put(t.Context(), a.KeyString(k), b, info.Metadata, objstore.Always()); err != nil {
					t.Fatal(err)
				}
			}
		}
		// No listing need show the object that holds the most yet.
		deleted, later, err := a.Trim(t.Context(), testLog, 1, time.Now().Add(-time.Hour))
		if deleted != 0 || !later || err != nil {
			t.Fatalf("%d deleted because of objects that were just made, others later %v: %v", deleted, later, err)
		}
		deleted, later, err = a.Trim(t.Context(), testLog, 1, inFuture)
		if later {
			t.Error("something is left for later")
		}
		want := len(duplicates)
		if damaged {
			want = 0
		}
		if err != nil || deleted != want || len(keys(t, a)) != len(all)-want {
			t.Errorf("damaged %v: %d deleted, %d left, want %d deleted: %v",
				damaged, deleted, len(keys(t, a)), want, err)
		}
		r := newArchive(t, s, Options{}).Reader(testLog)
		if labels, err := scanAll(t, r, 1, 50, Watermark{}); err != nil || len(labels) != 50 {
			t.Errorf("damaged %v: %d records can be read: %v", damaged, len(labels), err)
		}
	}
}
