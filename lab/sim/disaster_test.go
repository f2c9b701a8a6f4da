package sim

import (
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

// damagedEverywhere returns a calm world with one log on two nodes, of which neither can read LSN 2
// any more. Nobody has accepted that loss yet.
func damagedEverywhere(t *testing.T) (*world, *simLog) {
	t.Helper()
	w := newWorld(1, Mutant{}, false)
	t.Cleanup(func() {
		for p := range w.procs {
			p.kill()
		}
	})
	w.params.n, w.params.qw, w.params.window, w.params.segment, w.params.segmentAge, w.params.flushAge =
		2, 2, 16, 1<<20, 0, 0
	w.params.netLoss, w.params.netStall, w.params.moveLoss, w.params.budget, w.params.trims = 0, 0, 0, 0, false
	rec, err := w.newBareCatalog().Create(t.Context(), "log", w.logOptions())
	if err != nil {
		t.Fatal(err)
	}
	w.logs = nil // what else the seed has drawn
	l := w.addLog(rec.Record.ID, "log")
	done := false
	w.newClient("writer", func(c *client) {
		a := &writerActor{client: c, log: l}
		if err := a.openLog(openOptions{timeout: 10 * second}); err != nil {
			t.Error(err)
			return
		}
		for range 10 {
			a.appendOne()
			a.sync(second)
		}
		done = a.writer.Committed() == 10
	})
	w.run(20*second, func() bool { return done || w.failure != nil })
	if !done {
		t.Fatalf("nothing to lose: %v", w.failure)
	}
	e, _, err := w.recorded(l)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range e {
		n := w.byID[m.Node]
		for n.state == nodeUp {
			places := w.recordPlaces(n)
			if i := slices.IndexFunc(places, func(p recordPlace) bool { return p.log == l.id && p.lsn == 2 }); i >= 0 {
				w.flip(n, places[i])
			}
		}
		n.restartIn(millisecond)
	}
	w.run(w.now+100*millisecond, func() bool { return false })
	return w, l
}

// TestReaderFindsWhatADisasterTook: a reader may learn that a record is gone before the log's owner
// has accepted the loss, but only after a disaster, and only of a record that the disaster has hit.
func TestReaderFindsWhatADisasterTook(t *testing.T) {
	for _, disasters := range []int{0, 1} {
		w, l := damagedEverywhere(t)
		w.counters.Disasters = disasters
		for lsn := protocol.LSN(1); lsn <= 3; lsn++ {
			if got, want := w.mayBeLost(l, lsn), disasters > 0 && lsn == 2; got != want {
				t.Errorf("after %d disasters: LSN %d may be lost: %v, want %v", disasters, lsn, got, want)
			}
		}
		w.mergeReader(l)
		w.run(w.now+5*second, func() bool { return w.counters.LostThenFound > 0 })
		switch {
		case w.counters.LostThenFound == 0:
			t.Errorf("after %d disasters: no reader came to the lost record: %v", disasters, w.failure)
		case disasters > 0 && w.failure != nil:
			t.Errorf("what a disaster took is called a violation: %v", w.failure)
		case disasters == 0 && (w.failure == nil || w.failure.Rule != "S6" ||
			!strings.Contains(w.failure.Message, "LSN 2 ")):
			t.Errorf("a record is lost without a disaster, and the checker says %v", w.failure)
		}
	}
}

// TestAuditAcceptsWhatADisasterTook: if the world heals before an owner has opened the log, the
// auditor opens as the owner. Without the consent the open succeeds, and the record stays missing.
func TestAuditAcceptsWhatADisasterTook(t *testing.T) {
	w, l := damagedEverywhere(t)
	w.counters.Disasters = 1
	w.heal()
	w.audit(func() bool { return w.failure != nil })
	if w.failure != nil {
		t.Fatal(w.failure)
	}
	if _, lost := w.onRecord(l.id); len(lost) != 1 || lost[0].From != 2 || lost[0].To != 2 {
		t.Errorf("on record as lost: %v, want LSN 2", lost)
	}
}
