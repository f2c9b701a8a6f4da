package lst

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/btrlog/btrlog/lst/vfs"
)

// Each operation of a batch affects the later ones. Short and long batches are checked by different
// code. The stream has the records 5 to 9 and is trimmed below 5.
func TestBatchMeetsItself(t *testing.T) {
	id, other := sid(1), sid(2)
	for _, c := range []struct {
		name string
		fill func(b *Batch)
		want error
		has  []uint64 // afterwards
	}{
		{"a record twice", func(b *Batch) { b.Append(id, 10, []byte("a")); b.Append(id, 10, []byte("b")) }, ErrExists,
			nil},
		{"twice with others between", func(b *Batch) {
			b.Append(id, 10, nil)
			b.Append(other, 0, nil)
			b.Append(id, 11, nil)
			b.Append(id, 10, nil)
		}, ErrExists, nil},
		{"twice in a new stream", func(b *Batch) {
			b.Append(other, 3, nil)
			b.Append(id, 10, nil)
			b.Append(other, 3,
				nil)
		}, ErrExists, nil},
		{"below its own trim", func(b *Batch) { b.Trim(id, 50); b.Append(id, 20, nil) }, ErrTrimmed, nil},
		{"at its own trim", func(b *Batch) { b.Trim(id, 50); b.Append(id, 50, nil) }, nil, []uint64{50}},
		{"trimmed behind it", func(b *Batch) { b.Append(id, 10, nil); b.Trim(id, 10) }, nil, []uint64{10}},
		{"replaced twice", func(b *Batch) { b.Replace(id, 7, nil); b.Replace(id, 7, nil) }, nil,
			[]uint64{5, 6, 7, 8, 9}},
		{"begun anew", func(b *Batch) { b.DeleteStream(id); b.Append(id, 2, nil); b.Append(id, 7, nil) }, nil,
			[]uint64{2, 7}},
		{"begun anew, twice", func(b *Batch) { b.DeleteStream(id); b.Append(id, 2, nil); b.Append(id, 2, nil) },
			ErrExists, nil},
		{"begun anew two times", func(b *Batch) {
			b.Append(id, 10, nil)
			b.DeleteStream(id)
			b.Append(id, 10, nil)
			b.DeleteStream(id)
			b.Append(id, 10, nil)
		}, nil, []uint64{10}},
		{"out of order", func(b *Batch) { b.Append(id, 12, nil); b.Append(id, 10, nil); b.Append(id, 11, nil) }, nil,
			[]uint64{5, 6, 7, 8, 9, 10, 11, 12}},
		{"present, behind another stream", func(b *Batch) {
			b.Append(other, 1, nil)
			b.Append(other, 0,
				nil)
			b.Append(id, 7, nil)
		}, ErrExists, nil},
	} {
		for _, long := range []bool{false, true} {
			t.Run(fmt.Sprint(c.name, ", long ", long), func(t *testing.T) {
				opt := Options{FS: vfs.NewMem(vfs.MemOptions{Seed: 1}), SegmentBytes: 64 << 10, Inline: true}
				s := mustOpen(t, "/db", opt)
				var b Batch
				for seq := uint64(5); seq < 10; seq++ {
					b.Append(id, seq, []byte("old"))
				}
				b.Trim(id, 5)
				if _, err := s.Commit(&b, Forced); err != nil {
					t.Fatal(err)
				}
				b.Reset()
				if long {
					for k := range 2 * fewOps {
						b.Append(sid(100+k), 0, nil)
					}
				}
				c.fill(&b)
				before := s.Stats().Records
				_, err := s.Commit(&b, Forced)
				if !errors.Is(err, c.want) {
					t.Fatalf("commit: %v, want %v", err, c.want)
				}
				if err != nil {
					if s.Stats().Records != before {
						t.Fatal("a part of a refused batch is there")
					}
					return
				}
				s = mustOpen(t, "/db", Options{FS: opt.FS.(*vfs.Mem).Crash(), SegmentBytes: 64 << 10, Inline: true})
				got := ""
				for _, e := range s.View().Extents(id, nil) {
					for seq := e.From; seq < e.To; seq++ {
						got += fmt.Sprint(seq, " ")
					}
				}
				want := ""
				for _, seq := range c.has {
					want += fmt.Sprint(seq, " ")
				}
				if got != want {
					t.Fatalf("after a restart the stream holds %s, want %s", got, want)
				}
			})
		}
	}
}

// Long batches note their records in words of 64 bits.
func TestALongBatchFindsEachRecordThatItHasTwice(t *testing.T) {
	refused := 0
	for seed := range uint64(2000) {
		random := rand.New(rand.NewPCG(seed, 0))
		var b Batch
		added := [2]map[uint64]bool{{}, {}}
		var want *Exists
		for steps := 0; steps < 6 && want == nil; steps++ {
			stream := random.IntN(len(added))
			from := random.Uint64N(400)
			if random.IntN(4) == 0 {
				b.Truncate(sid(stream), from)
				maps.DeleteFunc(added[stream], func(seq uint64, _ bool) bool { return seq >= from })
				continue
			}
			for seq, end := from, from+random.Uint64N(140); seq < end; seq++ {
				b.Append(sid(stream), seq, nil)
				if added[stream][seq] && want == nil {
					want = &Exists{Stream: sid(stream), Seq: seq}
					refused++
				}
				added[stream][seq] = true
			}
		}

		var got *Exists
		if err := new(batchStreams).check(b.ops, false); err != nil && !errors.As(err, &got) {
			t.Fatalf("seed %d: %v", seed, err)
		}
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("seed %d: got %v, want %v", seed, got, want)
		}
	}
	if refused < 200 || refused > 1800 {
		t.Errorf("%d batches were refused; the test needs both kinds", refused)
	}
}
