package collect

import (
	"errors"
	"slices"
	"testing"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/faulty"
)

func TestOneUnreadableLogDoesNotEndTheRound(t *testing.T) {
	p := newPlace(t, Rules{})
	stuck, err := p.cat.Create(t.Context(), "stuck", meta.DefaultOptions())
	if err == nil {
		_, err = p.cat.Trim(t.Context(), "orders", p.log.ID, 21)
	}
	if err != nil {
		t.Fatal(err)
	}
	p.store.Add(faulty.Rule{Prefix: "r/logs/stuck", Fault: faulty.Unavailable})
	p.c.cfg.Failed = func(protocol.LogID, error) {}
	err = p.c.Round(t.Context(), 1, []Known{{ID: stuck.Record.ID, Name: "stuck"}, {ID: p.log.ID, Name: "orders"}})
	if n := p.objects(); err != nil || n != 2 {
		t.Errorf("the next log has %d objects after %v; want its 2 trimmed ones deleted", n, err)
	}
}

// The place fails the test if a log is forgotten.
func TestNoRefusedReadDeletesAnything(t *testing.T) {
	for _, reply := range faulty.Refusals() {
		for _, prefix := range []string{"r/", "r/logs/", "r/ids/"} {
			p := newPlace(t, Rules{})
			p.store.Add(faulty.Rule{Ops: faulty.Reads, Prefix: prefix, Fault: faulty.Refused, Reply: reply})
			p.c.cfg.Failed = func(protocol.LogID, error) {}
			for round := range uint64(10) {
				known := []Known{{ID: p.log.ID, Name: "orders", Blank: round < 5}}
				_ = p.c.Round(t.Context(), round+1, known) // it may end early
			}
			if n := p.objects(); n != 4 || len(p.deleted) > 0 {
				t.Errorf("%v for %s: %d of 4 objects are left, and the logs %v count as deleted",
					reply, prefix, n, p.deleted)
			}
		}
	}
}

func TestADeniedRecordKeepsOnlyItsOwnObjects(t *testing.T) {
	p := newPlace(t, Rules{})
	ctx := t.Context()
	denied := p.log
	other, err := p.cat.Create(ctx, "other", meta.DefaultOptions())
	if err != nil {
		t.Fatal(err)
	}
	p.log = other.Record
	_, trimmed := p.cat.Trim(ctx, "other", p.log.ID, 11)
	_, founded := p.inner.Put(ctx, "r/cluster.json", nil, nil, objstore.Always())
	if err := errors.Join(p.flush(0), trimmed, founded); err != nil {
		t.Fatal(err)
	}
	p.store.Add(faulty.Rule{Ops: faulty.Get, Prefix: "r/logs/orders", Fault: faulty.Denied})

	var garbage []protocol.LogID
	unknown, err := Garbage(ctx, p.cat, p.arch, Search{Visit: func(g archive.Garbage) error {
		garbage = append(garbage, g.Log)
		return nil
	}})
	if !errors.Is(err, meta.ErrUnreadable) || len(unknown) > 0 || !slices.Equal(garbage, []protocol.LogID{p.log.ID}) {
		t.Errorf("found garbage of %v, the unknown logs %v and %v; want one object of the other log, and the denial",
			garbage, unknown, err)
	}
	if below, err := p.c.wanted(ctx, denied.ID); below != 0 || err != nil {
		t.Errorf("a merge may drop the records below %d (%v); want it to go on and keep all", below, err)
	}
}
