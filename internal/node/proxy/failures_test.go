package proxy

import (
	"errors"
	"fmt"
	"testing"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/faulty"
)

// Clients of every release retry after ErrUnavailable. Some give records up after any other kind.
func TestFailuresOfTheStoreAreUnavailable(t *testing.T) {
	w := newWorld(t)
	ctx, by := as(roles["read"])
	if err := w.raw.Delete(ctx, root+"/pack/00/pack"); err != nil {
		t.Fatal(err)
	}
	store := faulty.New(w.raw, faulty.Config{})
	a := must(archive.New(store, archive.Options{Root: root, Attempts: 1}))
	proxy := New(store, root, catalogOf(w.raw, 3), a, guardOf(w.raw))
	a.FlushPack(ctx, []archive.PackPlan{{
		Plan:   protocol.Segment{Log: w.mine.ID, Label: 1, SegStart: 1, First: 1, Last: 1, CLSN: 1},
		Source: func(yield func(archive.Record, error) bool) { yield(archive.Record{LSN: 1, Label: 1}, nil) },
	}})
	segment := fmt.Sprintf("%s/arch/%v/segment", root, w.mine.ID)
	view := must(proxy.List(ctx, root+"/"+archive.ViewOf(archive.PackDir, w.mine.ID), "", 0)).Objects[0].Key
	want := func(what any, err error) {
		t.Helper()
		if e := (*objstore.Error)(nil); !errors.As(err, &e) || e.Kind != objstore.ErrUnavailable || by.refusals > 0 {
			t.Errorf("%v: %v, %d refusals", what, err, by.refusals)
		}
	}
	for _, reply := range faulty.Replies() {
		store.Add(faulty.Rule{Fault: faulty.Replied, Reply: reply, Skip: 1})
		for _, key := range []string{view, view, segment} { // the first read fails at the pack's directory
			_, _, err := proxy.Get(ctx, key, objstore.Whole)
			want(reply, err)
		}
		_, err := proxy.Head(ctx, segment)
		want(reply, err)
		_, err = proxy.List(ctx, segment, "", 0)
		want(reply, err)
		store.Heal()
	}

	w.put(fmt.Sprintf("ids/%v.json", w.mine.ID), "damaged")
	_, _, err := New(store, root, catalogOf(w.raw, 4), a, guardOf(w.raw)).Get(ctx, segment, objstore.Whole)
	want("the object that names the log is damaged", err)
}
