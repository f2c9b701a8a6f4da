package meta

import (
	"errors"
	"os"
	"reflect"
	"strings"
	"testing"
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

func TestATombstoneHasNoMark(t *testing.T) {
	ctx := t.Context()
	c := newWorld(t, 5).catalog(1)
	mark := ProgramMark{Kind: "mount"}
	log, err := c.CreateMarked(ctx, "shop", DefaultOptions(), mark)
	if err != nil || log.Record.Mark != mark {
		t.Fatalf("want a marked log, got %+v, %v", log.Record, err)
	}
	if err := c.Delete(ctx, "shop", Owner{}); err != nil {
		t.Fatal(err)
	}
	tombstone, err := c.LoadByID(ctx, log.Record.ID)
	if !errors.Is(err, ErrDeleted) || tombstone.Record.version() != firstVersion {
		t.Errorf("want a tombstone of version 1, got %+v, %v", tombstone.Record, err)
	}
}
