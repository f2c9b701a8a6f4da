package lst

import (
	"errors"
	"fmt"
	"testing"
)

// truncateLife appends, truncates and appends again in the places of what went, as a Raft log does
// after a change of leaders, until the disk crashes. It returns how many rounds were acknowledged.
// In round n the stream is cut to 40n and gets the 100 records behind.
func truncateLife(opt Options) int {
	s, _, err := Open("/db", opt)
	if err != nil {
		return 0
	}
	for round := range 12 {
		var b Batch
		b.Truncate(sid(1), uint64(40*round))
		for i := range 100 {
			seq := uint64(40*round + i)
			b.Append(sid(1), seq, fmt.Appendf(nil, "%d of round %d %0*d", seq, round, 10*round, 0))
		}
		if _, err := s.Commit(&b, Forced); err != nil {
			return round
		}
		if round == 9 {
			b.Reset()
			b.Trim(sid(1), 300)
			if _, err := s.Commit(&b, Forced); err != nil {
				return round + 1
			}
			if _, err := s.Reclaim(); err != nil {
				return round + 1
			}
		}
	}
	return 12
}

// A truncation is atomic under a crash in any disk operation. Old and new records never mix, and
// truncated records never come back from the files or an older snapshot.
func TestCrashAtEveryWriteOfATruncation(t *testing.T) {
	for _, mode := range []Mode{Buffered, Direct} {
		for at := int64(0); ; at++ {
			d, opt := memStore(uint64(at)+1, mode)
			opt.SnapshotRecords, opt.lazyInline = 150, at%2 == 0
			d.CrashAfter(at)
			acked := truncateLife(opt)
			if !d.Crashed() {
				if at < 50 || acked != 12 {
					t.Fatalf("a life has %d operations and %d rounds", at, acked)
				}
				break
			}
			opt.FS = d.Crash()
			s, _, err := Open("/db", opt)
			if err != nil {
				t.Fatalf("mode %d, crash in operation %d: %v", mode, at, err)
			}
			st, _ := s.View().Stat(sid(1))
			rounds := 0
			if st.EOF > 0 {
				rounds = int(st.EOF-100)/40 + 1
			}
			if rounds < acked || rounds > acked+1 || st.Count != st.EOF-st.First || st.Contiguous != st.EOF {
				t.Fatalf("mode %d, crash in operation %d: %+v after %d rounds", mode, at, st, acked)
			}
			for seq := st.First; seq < st.EOF; seq++ {
				round := min(int(seq/40), rounds-1)
				want := fmt.Sprintf("%d of round %d %0*d", seq, round, 10*round, 0)
				if got, err := s.View().Get(sid(1), seq, nil); err != nil || string(got) != want {
					t.Fatalf("mode %d, crash in operation %d: %q %v, want %q", mode, at, got, err, want)
				}
			}
		}
	}
}

// What a truncation does to a stream's ends, and what it does not.
func TestTruncate(t *testing.T) {
	_, opt := memStore(1, Buffered)
	s := mustOpen(t, "/db", opt)
	var b Batch
	for seq := uint64(100); seq < 900; seq++ {
		b.Append(sid(1), seq, []byte("0123456789"))
	}
	b.Trim(sid(1), 200)
	if _, err := s.Commit(&b, Forced); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ from, eof, count uint64 }{
		{1000, 900, 700}, // there is nothing
		{900, 900, 700},
		{600, 600, 400},
		{512, 512, 312}, // between two leaves of the index
		{201, 201, 1},
		{50, 200, 0}, // the trim point stays
	} {
		b.Reset()
		b.Truncate(sid(1), c.from)
		b.Truncate(sid(9), c.from) // there is no such stream, and none comes of it
		if _, err := s.Commit(&b, Forced); err != nil {
			t.Fatal(err)
		}
		want := Stat{Trim: 200, First: 200, Contiguous: c.eof, EOF: c.eof, Count: c.count, Bytes: 10 * c.count}
		if st, _ := s.View().Stat(sid(1)); st != want {
			t.Errorf("truncated at %d: %+v, want %+v", c.from, st, want)
		}
		if _, err := s.View().Get(sid(1), c.eof, nil); !errors.Is(err, ErrNotFound) {
			t.Errorf("truncated at %d: record %d: %v", c.from, c.eof, err)
		}
	}
	if _, ok := s.View().Stat(sid(9)); ok {
		t.Error("a truncation has made a stream")
	}
	in, err := Inspect("/db", opt)
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	if rep, err := in.Scan(nil); err != nil || len(rep.Damages) > 0 {
		t.Fatalf("a full scan: %v %+v", err, rep.Damages)
	}
}
