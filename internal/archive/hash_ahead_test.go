package archive

import (
	"bytes"
	"errors"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/faulty"
)

func TestHashAheadSavesTheRead(t *testing.T) {
	s := newFaulty()
	leader, follower := newArchive(t, s, Options{}), newArchive(t, s, Options{})
	p := plan(1, 1, 1, 100, 100, 1)
	if err := follower.HashAhead(p, sourceOf(p)); err != nil || len(s.Counts()) != 0 {
		t.Fatalf("requests %v, error %v", s.Counts(), err)
	}
	flush(t, leader, plan(1, 1, 1, 100, 100, 0))
	errRead := errors.New("the records were read")
	unreadable := func(yield func(Record, error) bool) { yield(Record{}, errRead) }

	otherLabel := plan(2, 1, 1, 100, 100, 1)
	flush(t, leader, otherLabel)
	if _, err := follower.Flush(t.Context(), otherLabel, unreadable); !errors.Is(err, errRead) {
		t.Errorf("a range with another label was checked without its records: %v", err)
	}
	if objects, err := follower.Flush(t.Context(), p, unreadable); err != nil || !Covers(objects, p) {
		t.Errorf("objects %v, error %v", objects, err)
	}
}

// The early hash must reject an object with other records, just as a fresh one would.
func TestHashAheadRejectsOtherRecords(t *testing.T) {
	s := newFaulty()
	a, p := newArchive(t, s, Options{}), plan(1, 1, 1, 100, 100, 1)
	if err := a.HashAhead(p, sourceOf(p)); err != nil {
		t.Fatal(err)
	}
	altered := func(yield func(Record, error) bool) {
		for r := range sourceOf(p) {
			if r.Data = []byte("altered"); !yield(r, nil) {
				return
			}
		}
	}
	if _, err := a.Flush(t.Context(), plan(1, 1, 1, 100, 100, 0), altered); err != nil {
		t.Fatal(err)
	}
	if flush(t, a, p); s.Requests(faulty.Puts) != 2 {
		t.Errorf("the node did not write its own object: %v", s.Counts())
	}
}

func TestExpectedAgreesWithBuild(t *testing.T) {
	for _, size := range []int{8, 1020, 8192, groupBytes - protocol.RecordOverhead, 100_000} {
		p := plan(1, 1, 3, 200, 200, 1)
		source := func(yield func(Record, error) bool) {
			for r := range sourceOf(p) {
				if r.Data = bytes.Repeat([]byte{byte(r.LSN)}, size); !yield(r, nil) {
					return
				}
			}
		}
		for _, p.Positions = range []bool{false, true} {
			body, key, err := Build(nil, p, source)
			got, gotErr := expected(p, source)
			if want := (digest{hash: key.Hash, size: int64(len(body))}); err != nil || gotErr != nil || got != want {
				t.Errorf("%d bytes, positions %v: %v, %v; want %v, %v", size, p.Positions, got, gotErr, want, err)
			}
			if err := Decode(key, body, nil); err != nil {
				t.Errorf("%d bytes, positions %v: %v", size, p.Positions, err)
			}
			got, err = expectedTrailer(p, source)
			if err != nil {
				t.Fatal(err)
			}
			if got.size != int64(len(body)) || !bytes.HasSuffix(body, got.trailer.appendTo(nil, key.Hash)) {
				t.Errorf("%d bytes, positions %v: the trailer differs from the object's", size, p.Positions)
			}
		}
	}
}

// pages yields records of 8 KiB. If flipped is one of their LSNs, that record has a wrong bit.
func pages(p protocol.Segment, flipped protocol.LSN) RecordSource {
	return func(yield func(Record, error) bool) {
		for r := range sourceOf(p) {
			r.Data = make([]byte, 8192)
			if r.LSN == flipped {
				r.Data[100] = 1
			}
			if !yield(r, nil) {
				return
			}
		}
	}
}

// A node does not hash a large segment, but still accepts only an object with its own records.
func TestLargeSegmentsAreComparedByChecksums(t *testing.T) {
	own := plan(1, 1, 1, 200, 200, 1)
	own.Filled = 200 * 8192
	otherLog := own
	otherLog.Log++
	for name, c := range map[string]struct {
		builtFor protocol.Segment
		flipped  protocol.LSN
		accepted bool
	}{
		"the same records":             {builtFor: own, accepted: true},
		"a wrong bit at the start":     {builtFor: own, flipped: 1},
		"a wrong bit at the end":       {builtFor: own, flipped: 200},
		"those records in another log": {builtFor: otherLog},
	} {
		s := newFaulty()
		a := newArchive(t, s, Options{})
		body, key, err := Build(nil, c.builtFor, pages(own, c.flipped))
		if err != nil {
			t.Fatal(err)
		}
		key.Log = own.Log
		if _, err := s.Put(t.Context(), a.KeyString(key), body, nil, objstore.IfAbsent()); err != nil {
			t.Fatal(err)
		}
		found, err := a.Look(t.Context(), own, pages(own, 0))
		if err != nil || Covers(found, own) != c.accepted {
			t.Errorf("%s: found %v, error %v", name, found, err)
		}
		if gets := s.Requests(faulty.Get); c.accepted && gets != 2 {
			t.Errorf("%s: %d GETs, want those of the header and the trailer", name, gets)
		}
	}
}

func TestExpectSavesTheReadOnlyOfItsOwnRecords(t *testing.T) {
	own := plan(1, 1, 1, 200, 200, 1)
	own.Filled = 200 * 8192
	errRead := errors.New("the records were read")
	unreadable := func(yield func(Record, error) bool) { yield(Record{}, errRead) }
	for name, c := range map[string]struct {
		last, flipped protocol.LSN
		accepted      bool
		err           error
	}{
		"the same records": {last: 200, accepted: true},
		"a wrong bit":      {last: 200, flipped: 77},
		"a record less":    {last: 199, err: errRead},
		"a record more":    {last: 201, err: errRead},
	} {
		a := newArchive(t, newFaulty(), Options{})
		if _, err := a.Flush(t.Context(), own, pages(own, 0)); err != nil {
			t.Fatal(err)
		}
		var sums Checksums
		for r := range pages(plan(1, 1, 1, c.last, c.last, 1), c.flipped) {
			sums.Add(r.Data, r.More)
		}

		a.Expect(own, sums)
		if err := a.HashAhead(own, unreadable); !errors.Is(err, c.err) {
			t.Errorf("%s: HashAhead returns %v, want %v", name, err, c.err)
		}
		found, err := a.Look(t.Context(), own, unreadable)
		if !errors.Is(err, c.err) || Covers(found, own) != c.accepted {
			t.Errorf("%s: found %v, error %v", name, found, err)
		}
	}
}
