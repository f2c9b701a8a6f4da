package lst

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"reflect"
	"testing"
)

// randomRecords returns zeros and noise of mixed sizes.
func randomRecords(r *rand.Rand, count, largest int) [][]byte {
	records := make([][]byte, count)
	for i := range records {
		records[i] = make([]byte, r.IntN(largest+1))
		if r.IntN(4) > 0 {
			for k := range records[i] {
				records[i][k] = byte(r.Uint32())
			}
		}
	}
	return records
}

func TestARunIsEncodedLikeItsRecords(t *testing.T) {
	var byRun, byRecord Batch
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 0))
		byRun.Reset()
		byRecord.Reset()
		next := r.Uint64N(1 << 40)
		for range 6 {
			stream, count := sid(1+r.IntN(5)/4), r.IntN(40)
			heads, bodies := randomRecords(r, count, 9), randomRecords(r, count, 1<<r.IntN(15))
			byRun.AppendRun(stream, next, heads, bodies)
			for i := range count {
				byRecord.Append(stream, next+uint64(i), heads[i], bodies[i])
			}
			next += uint64(count + r.IntN(2))
		}

		for _, b := range []*Batch{&byRun, &byRecord} {
			b.sum()
			b.bind(b.frame, 0, 0, mkpos(1, 4096), 7)
		}
		if !bytes.Equal(byRun.frame, byRecord.frame) || !reflect.DeepEqual(byRun.ops, byRecord.ops) ||
			byRun.adds != byRecord.adds {
			t.Fatalf("seed %d: the batches differ", seed)
		}
		if got, want := byRun.bodySum(byRun.body()), checksum(byRun.body()); got != want {
			t.Fatalf("seed %d: the joined checksum is %x, but the body has %x", seed, got, want)
		}
	}
}

func TestTheChecksumOfTheLargestRecordIsJoined(t *testing.T) {
	var b Batch
	b.Append(sid(1), 0, bytes.Repeat([]byte{7}, maxRecordLimit))
	b.Put([]byte("key"), []byte("value"))
	b.Append(sid(1), 1, make([]byte, 1<<16))
	b.sum()
	if got, want := b.bodySum(b.body()), checksum(b.body()); got != want {
		t.Errorf("the joined checksum is %x, but the body has %x", got, want)
	}
}

func TestABadRunFailsItsBatch(t *testing.T) {
	two := [][]byte{{1}, {2}}
	half := [][]byte{make([]byte, maxRecordLimit/2+1)}
	for name, c := range map[string]struct {
		first uint64
		lists [][][]byte
		want  error
	}{
		"no list":              {},
		"up to the last":       {first: 1<<63 - 2, lists: [][][]byte{two}},
		"beyond the last":      {first: 1<<63 - 1, lists: [][][]byte{two}, want: ErrInvalid},
		"around the end":       {first: 1<<64 - 1, lists: [][][]byte{two}, want: ErrInvalid},
		"lists of two lengths": {lists: [][][]byte{two, two[:1]}, want: ErrInvalid},
		"too large together":   {lists: [][][]byte{half, half}, want: ErrTooLarge},
	} {
		var b Batch
		b.AppendRun(sid(1), c.first, c.lists...)
		if !errors.Is(b.err, c.want) || c.want != nil && b.Len() > 0 {
			t.Errorf("%s: %d operations and %v, want %v", name, b.Len(), b.err, c.want)
		}
	}
}
