//go:build !race

// These tests have one goroutine, in which the race detector finds nothing and takes ten times as
// long. "make test" also runs the package without it.

package lst

import (
	"fmt"
	"testing"

	"github.com/btrlog/btrlog/lst/vfs"
)

// carryStore has n streams with a record each, and no snapshot of the last ones yet.
func carryStore(t *testing.T, n, every int) (*Store, *vfs.Mem, Options) {
	d, opt := memStore(51, Buffered)
	opt.SegmentBytes, opt.SnapshotRecords, opt.SnapshotBytes = 1<<20, 1<<30, 1<<40
	s := mustOpen(t, "/db", opt)
	var b Batch
	for k := range n {
		b.Append(sid(k), 0, payload(k, 0, 20))
	}
	if _, err := s.Commit(&b, Acknowledged); err != nil {
		t.Fatal(err)
	}
	s.options.SnapshotRecords = every
	return s, d, opt
}

// While a goroutine drives a snapshot, commits share the encoding evenly and finish it before the
// next one is due.
func TestCommitsCarryEvenly(t *testing.T) {
	const streams, every = 2000, 500
	for _, base := range []bool{true, false} {
		s, _, _ := carryStore(t, streams, every)
		if !base {
			if err := s.Snapshot(); err != nil { // the first one is a base
				t.Fatal(err)
			}
			for k := range streams {
				appendOne(t, s, sid(k), 1, []byte("x"), Acknowledged)
			}
			for s.snapshot.running {
				appendOne(t, s, sid(0), s.View().mustEOF(t, sid(0)), []byte("x"), Acknowledged)
			}
			s.options.SnapshotRecords = 1 << 30
			for k := range streams {
				appendOne(t, s, sid(k), s.View().mustEOF(t, sid(k)), []byte("x"), Acknowledged)
			}
			s.options.SnapshotRecords = every
		}
		s.mu.Lock()
		s.snapshot.drivers++
		taken := s.snapshot.taken
		s.snapBegin()
		if s.snapshot.base != base {
			t.Fatalf("base %v", s.snapshot.base)
		}
		s.mu.Unlock()
		commits, most, sifts := 0, 0, 0
		for ; s.snapshot.taken == taken; commits++ {
			was, sift := s.snapshot.encoded, s.snapshot.sift
			appendOne(t, s, sid(1), s.View().mustEOF(t, sid(1)), []byte("x"), Acknowledged)
			most, sifts = max(most, s.snapshot.encoded-was), max(sifts, sift-s.snapshot.sift)
			if commits > every {
				t.Fatalf("base %v: not at its end after %d commits, %d of %d entries",
					base, commits, s.snapshot.encoded, s.snapshot.entries)
			}
		}
		if part := 5 * streams / every / 4; most > 4*part || commits < every/4 {
			t.Errorf("base %v: one of %d commits encoded %d entries, %d each would do", base, commits, most, part)
		}
		if !base && (sifts == 0 || sifts > 4*4*stepEntries) {
			t.Errorf("one commit put %d streams in order", sifts)
		}
		s.mu.Lock()
		s.snapshot.drivers--
		s.mu.Unlock()
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

func (v View) mustEOF(t *testing.T, id StreamID) uint64 {
	t.Helper()
	st, ok := v.Stat(id)
	if !ok {
		t.Fatalf("no stream %v", id)
	}
	return st.EOF
}

// A base prefetches streams. Changes to them before they are written survive a restart.
func TestStreamsTakenAheadOfABase(t *testing.T) {
	s, d, opt := carryStore(t, 40, 1<<30)
	s.mu.Lock()
	s.snapBegin()
	for s.snapshot.encoded == 0 {
		s.encodeEntry(1 << 20)
	}
	ahead := append([]*stream(nil), s.snapshot.ahead...)
	s.mu.Unlock()
	if len(ahead) < 4 || !s.snapshot.base {
		t.Fatalf("%d streams are taken ahead, base %v", len(ahead), s.snapshot.base)
	}
	var b Batch
	b.DeleteStream(ahead[0].id) // goes
	b.DeleteStream(ahead[1].id) // comes back
	b.Trim(ahead[2].id, 5)
	b.Append(ahead[3].id, 1, []byte("grows"))
	if _, err := s.Commit(&b, Acknowledged); err != nil {
		t.Fatal(err)
	}
	b.Reset()
	b.Append(ahead[1].id, 7, []byte("again"))
	between := ahead[0].id
	between[15]++ // created between two that were taken
	b.Append(between, 0, []byte("new"))
	if _, err := s.Commit(&b, Acknowledged); err != nil {
		t.Fatal(err)
	}
	check := func(v View, when string) {
		t.Helper()
		if _, ok := v.Stat(ahead[0].id); ok {
			t.Errorf("%s: the deleted stream is there", when)
		}
		if st, _ := v.Stat(ahead[1].id); st.EOF != 8 || st.Count != 1 {
			t.Errorf("%s: deleted and made again: %+v", when, st)
		}
		if st, _ := v.Stat(ahead[2].id); st.EOF != 5 || st.Count != 0 {
			t.Errorf("%s: trimmed: %+v", when, st)
		}
		if st, _ := v.Stat(ahead[3].id); st.EOF != 2 || st.Count != 2 {
			t.Errorf("%s: grown: %+v", when, st)
		}
		if st, _ := v.Stat(between); st.Count != 1 {
			t.Errorf("%s: created between: %+v", when, st)
		}
	}
	check(s.View(), "before")
	if err := s.Snapshot(); err != nil { // ends the base
		t.Fatal(err)
	}
	for i, when := range []string{"behind the base", "behind a delta"} {
		opt.FS = d.Clone()
		o := mustOpen(t, "/db", opt)
		check(o.View(), when)
		if i == 0 {
			if err := s.Snapshot(); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// Snapshots finish even if large batches create streams or keys ahead of the base's position. A
// restart finds all commits.
func TestSnapshotsEndWhileMuchIsCreated(t *testing.T) {
	const each, commits, interval, kept = 500, 80, 50_000, 3000
	id := func(i int) StreamID { return StreamID{0, byte(i >> 16), byte(i >> 8), byte(i)} }
	for _, what := range []string{
		"streams", "streams before the last", "streams that go again", "trimmed streams", "key-values",
	} {
		if underRace && what != "streams" {
			continue // one goroutine: the detector learns nothing from the others
		}
		d, opt := memStore(52, Buffered)
		opt.SegmentBytes, opt.SnapshotRecords, opt.SnapshotBytes = 16<<20, 1<<30, interval
		s := mustOpen(t, "/db", opt)
		taken, last, most := uint64(0), 0, 0 // snapshots, the commit that ended one, commits between two
		var b Batch
		if what == "streams before the last" {
			b.Append(StreamID{0xff}, 0, nil)
		}
		has := func(v View, i int) bool {
			switch what {
			case "key-values":
				value, err := v.GetKV(fmt.Appendf(nil, "%08d", i), nil)
				return err == nil && string(value) == "value"
			case "trimmed streams":
				st, _ := v.Stat(id(i))
				return st.EOF == 7
			}
			return v.Has(id(i), 0)
		}
		for c := 1; c <= commits; c++ {
			for i := (c - 1) * each; i < c*each; i++ {
				switch what {
				case "key-values":
					b.Put(fmt.Appendf(nil, "%08d", i), []byte("value"))
				case "trimmed streams":
					b.Trim(id(i), 7)
				default:
					b.Append(id(i), 0, []byte("x"))
				}
				if what == "streams that go again" && i >= kept {
					b.DeleteStream(id(i - kept))
				}
			}
			if _, err := s.Commit(&b, Acknowledged); err != nil {
				t.Fatal(err)
			}
			b.Reset()
			if now := s.Stats().Snapshots; now > taken {
				taken, last = now, c
			}
			most = max(most, c-last)
			if c%16 != 0 {
				continue
			}
			opt.FS = d.Clone()
			o := mustOpen(t, "/db", opt)
			for i := range c * each {
				if want := what != "streams that go again" || i >= c*each-kept; has(o.View(), i) != want {
					t.Fatalf("%s: after %d commits and a restart number %d is there: %v", what, c, i, !want)
				}
			}
			if err := o.Close(); err != nil {
				t.Fatal(err)
			}
		}
		if most > commits/4 {
			t.Errorf("%s: no snapshot ended in %d commits, one is due after %d bytes", what, most, interval)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// Creating the next segment stops pausing once the active one fills at half that speed.
func TestAheadOfTheActiveSegment(t *testing.T) {
	s, _, _ := carryStore(t, 1, 1<<30)
	size := s.active.size
	for _, c := range []struct {
		used, done, more int64
		want             bool
	}{
		{64, size / 4, 0, true},
		{size / 8, size / 4, 0, true},
		{size/8 + 1, size / 4, 0, false},
		{size / 2, size - 1, 0, false},
		{64, size / 4, size/8 - 64, true},
		{64, size / 4, size / 8, false},
		{64, size - 1, size, false},
	} {
		s.nextOffset = c.used
		if got := s.ahead(c.done, size, c.more); got != c.want {
			t.Errorf("%d used, %d more, %d made: %v", c.used, c.more, c.done, got)
		}
	}
}
