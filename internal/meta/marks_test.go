package meta

import (
	"errors"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/base/release"
)

func TestGoldenRecordWithAMark(t *testing.T) {
	r := sampleRecord()
	r.Mark = ProgramMark{Kind: "kafka", Label: "topic orders, partition 0", Trimmable: true}
	body, err := r.encode()
	if err != nil {
		t.Fatal(err)
	}
	want, err := os.ReadFile("testdata/log-marked.json")
	if err != nil || string(want) != string(body)+"\n" {
		t.Fatalf("the record differs from its golden file (%v):\n%s", err, body)
	}
	var back LogRecord
	if err := back.decode(want); err != nil || !reflect.DeepEqual(back, r) {
		t.Errorf("decoded %+v, %v; want %+v", back, err, r)
	}
}

func TestBadMarksAreRefused(t *testing.T) {
	for _, m := range []ProgramMark{
		{Label: "no kind"}, {Trimmable: true}, {Kind: "Mount"}, {Kind: "a b"}, {Kind: strings.Repeat("k", 65)},
		{Kind: "k", Label: "a\x1b[2J"}, {Kind: "k", Label: "\xff"}, {Kind: "k", Label: strings.Repeat("x", 513)},
	} {
		if m.Check() == nil {
			t.Errorf("%+v was accepted", m)
		}
	}
}

// Below level 4, a program's log gets no mark and an operator's mark is refused. Finalizing must
// not touch the cluster's record, which older releases read.
func TestMarksWaitForLevel4(t *testing.T) {
	ctx := t.Context()
	w := newWorld(t, 5)
	mark := ProgramMark{Kind: "mount"}
	old, err := w.catalog(1).cluster(ctx, 7, release.Level3)
	if err != nil || old.Level != release.Level3 {
		t.Fatalf("a cluster of 0.3.0: %+v, %v", old, err)
	}
	c := w.catalog(2)
	early, err := c.CreateMarked(ctx, "early", DefaultOptions(), mark)
	if err != nil || early.Record.Mark != (ProgramMark{}) || early.Record.version() != firstVersion {
		t.Fatalf("want a log without a mark at level 3, got %+v, %v", early.Record, err)
	}
	_, err = c.SetMark(ctx, "early", 0, mark)
	if !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), "cluster finalize") {
		t.Errorf("want the advice to finalize, got %v", err)
	}

	raised, err := w.catalog(3).RaiseLevel(ctx, release.Level4)
	if err != nil || raised.Level != release.Level4 || raised.Write != old.Write {
		t.Fatalf("want level 4 beside the same record %+v, got %+v, %v", old, raised, err)
	}
	late, err := c.CreateMarked(ctx, "late", DefaultOptions(), mark)
	if err != nil || late.Record.Mark != mark {
		t.Fatalf("want a marked log at level 4, got %+v, %v", late.Record, err)
	}

	// An older release must be able to reuse the name.
	if err := c.Delete(ctx, "late", Owner{}); err != nil {
		t.Fatal(err)
	}
	tombstone, err := c.LoadByID(ctx, late.Record.ID)
	if !errors.Is(err, ErrDeleted) || tombstone.Record.version() != firstVersion {
		t.Errorf("want a tombstone of version 1, got %+v, %v", tombstone.Record, err)
	}
}
