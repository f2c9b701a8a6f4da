package lst

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

// RangeBack returns the records of Range in reverse. The test covers holes, empty, sealed and open
// leaves, trims and truncations, in a Store and in a Reader.
func TestRangeBack(t *testing.T) {
	_, opt := memStore(2, Buffered)
	s := mustOpen(t, "/db", opt)
	r := rand.New(rand.NewPCG(1, 1))
	var b Batch
	for seq := uint64(100); seq < 6000; seq += 1 + uint64(r.IntN(3)) {
		if r.IntN(200) == 0 {
			seq += 700
		}
		b.Reset()
		b.Append(sid(1), seq, fmt.Append(nil, seq))
		if _, err := s.Commit(&b, Acknowledged); err != nil {
			t.Fatal(err)
		}
	}
	b.Reset()
	b.Trim(sid(1), 300)
	b.Truncate(sid(1), 5700)
	if _, err := s.Commit(&b, Acknowledged); err != nil {
		t.Fatal(err)
	}
	reader, err := OpenReadOnly("/db", opt)
	if err != nil {
		t.Fatal(err)
	}
	walk := func(it *Iterator) (seqs []uint64) {
		for it.Next() {
			if string(it.Value()) != fmt.Sprint(it.Seq()) {
				t.Fatalf("record %d is %q", it.Seq(), it.Value())
			}
			seqs = append(seqs, it.Seq())
		}
		if it.Err() != nil {
			t.Fatal(it.Err())
		}
		return seqs
	}
	for _, v := range []View{s.View(), reader.View()} {
		for i := range 200 {
			from, to := uint64(r.IntN(6500)), uint64(r.IntN(6500))
			if i == 0 {
				from, to = 0, 1<<63
			}
			want, got := walk(v.Range(sid(1), from, to)), walk(v.RangeBack(sid(1), from, to))
			slices.Reverse(got)
			if !slices.Equal(want, got) || i == 0 && len(want) < 500 {
				t.Fatalf("[%d, %d): %d records, backwards %d", from, to, len(want), len(got))
			}
		}
	}
}

func TestKVRange(t *testing.T) {
	_, opt := memStore(3, Buffered)
	s := mustOpen(t, "/db", opt)
	var b Batch
	for _, k := range []string{"a", "ab", "abc", "b", "ba", "c"} {
		b.Put([]byte(k), nil)
	}
	if _, err := s.Commit(&b, Acknowledged); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ from, to, want string }{
		{"", "", "a ab abc b ba c "}, {"ab", "", "ab abc b ba c "}, {"aa", "ba", "ab abc b "}, {"abcd", "b", ""},
		{"b", "a", ""},
	} {
		got, to := "", []byte(c.to)
		if c.to == "" {
			to = nil
		}
		s.View().KVRange([]byte(c.from), to, func(key, _ []byte) bool { got += string(key) + " "; return true })
		if got != c.want {
			t.Errorf("[%q, %q): %q, want %q", c.from, c.to, got, c.want)
		}
	}
}
