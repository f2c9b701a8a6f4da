package archive

import (
	"encoding/binary"
	"errors"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/objstore"
)

// fromTheFuture gives a stored segment object or pack a format that this program does not know. If
// moved is set, that format also keeps the hash elsewhere.
func fromTheFuture(t *testing.T, s objstore.Store, key string, moved bool) {
	t.Helper()
	b, info, err := objstore.ReadAll(t.Context(), s, key, 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	tail := b[len(b)-tailBytes:]
	version := 36
	if string(b[len(b)-len(packTailMagic):]) == packTailMagic {
		tail = b[len(b)-packTailBytes:]
		version = 44
	}
	binary.LittleEndian.PutUint16(b[8:], 100)
	binary.LittleEndian.PutUint16(tail[version:], 100)
	if moved {
		clear(tail[:HashBytes])
	}
	if _, err := s.Put(t.Context(), key, b, info.Metadata, objstore.Always()); err != nil {
		t.Fatal(err)
	}
}

// ReplaceByFuturePack replaces the store's only segment object by a pack of a future format.
func ReplaceByFuturePack(t *testing.T, s objstore.Store) {
	t.Helper()
	a, err := New(s, Options{})
	if err != nil {
		t.Fatal(err)
	}
	page, err := s.List(t.Context(), a.prefix, "", 0)
	if err != nil || len(page.Objects) != 1 {
		t.Fatalf("the objects are %v, %v", page, err)
	}
	k, err := a.ParseKey(page.Objects[0].Key)
	if err := errors.Join(err, s.Delete(t.Context(), page.Objects[0].Key)); err != nil {
		t.Fatal(err)
	}
	flushPack(t, a, packPlan(k.Log, k.Label, k.First, k.Last))
	fromTheFuture(t, s, packNames(t, a)[0], false)
}

func TestFutureFormatIsNeitherLostNorGarbage(t *testing.T) {
	for layout, write := range map[string]func(*Archive){
		"committed": func(a *Archive) { flush(t, a, plan(1, 1, 1, 10, 10, 0)) },
		"partly":    func(a *Archive) { flush(t, a, plan(1, 1, 1, 12, 10, 0)) },
		"packed":    func(a *Archive) { flushPack(t, a, packPlan(testLog, 1, 1, 10)) },
	} {
		for _, moved := range []bool{false, true} {
			ctx := t.Context()
			store := newFaulty()
			write(newArchive(t, store, Options{}))
			page, err := store.List(ctx, "", "", 0)
			if err != nil || len(page.Objects) != 1 {
				t.Fatalf("%s: %v, %v", layout, page, err)
			}
			fromTheFuture(t, store, page.Objects[0].Key, moved)
			a := newArchive(t, store, Options{})
			for name, read := range readers(ctx, a) {
				if name == "verify" && layout == "packed" {
					if c, err := a.Contents(ctx, testLog); err != nil || len(c.Broken) != 1 {
						t.Errorf("the contents do not name the pack: %+v, %v", c, err)
					}
				} else if found, err := read(); !found && (!errors.Is(err, ErrTooNew) || Lost(err)) {
					t.Errorf("%s, moved=%v: %s takes the records for lost: %v", layout, moved, name, err)
				}
			}
			if end, err := a.Reader(testLog).End(ctx, 1, Watermark{}); end != 10 && !errors.Is(err, ErrTooNew) {
				t.Errorf("%s, moved=%v: the archive ends at %d, %v", layout, moved, end, err)
			}

			// The only copies that this program can read must stay, too.
			flush(t, a, plan(1, 1, 1, 5, 5, 0))
			flushPack(t, a, packPlan(testLog, 1, 6, 10))
			if found, _ := a.ListGenuine(ctx, testLog, 0); len(found) < 2 {
				t.Errorf("%s, moved=%v: the listing has only %v", layout, moved, found)
			}
			keep := func(g Garbage) error {
				t.Errorf("%s, moved=%v: %s is garbage: %s", layout, moved, g.Key, g.Why)
				return nil
			}
			_, err = a.Garbage(ctx, testLog, 1, inFuture, keep)
			if err := errors.Join(err, a.GarbagePacks(ctx, inFuture, keepAll, keep)); err != nil {
				t.Errorf("%s, moved=%v: %v", layout, moved, err)
			}
		}
	}
}

func TestAPackOfALaterReleaseNamesTheVersionsOfPacks(t *testing.T) {
	trailer := make([]byte, packTailBytes)
	copy(trailer[48:], packTailMagic)
	binary.LittleEndian.PutUint16(trailer[44:], 3)
	_, err := packTailSize(trailer, packKey{}, packTailBytes)
	if !errors.Is(err, ErrTooNew) || !strings.HasSuffix(err.Error(), "version 3, this program reads up to 2") {
		t.Errorf("got %v", err)
	}
}
