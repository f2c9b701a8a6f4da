package lst

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/btrlog/btrlog/lst/vfs"
)

func commitAndReset(t *testing.T, s *Store, b *Batch) {
	t.Helper()
	if _, err := s.Commit(b, Forced); err != nil {
		t.Fatal(err)
	}
	b.Reset()
}

// readRuns returns the records of an iterator by sequence, and the number of its runs.
func readRuns(it *Iterator) (records map[uint64]string, runs int) {
	records = map[uint64]string{}
	for run := it.NextRun(nil); len(run) > 0; run = it.NextRun(run[:0]) {
		runs++
		for i, value := range run {
			records[it.Seq()+1-uint64(len(run)-i)] = string(value)
		}
	}
	return records, runs
}

func readSingly(it *Iterator) map[uint64]string {
	records := map[uint64]string{}
	for it.Next() {
		records[it.Seq()] = string(it.Value())
	}
	return records
}

func TestRunsHoldTheRecordsOfARange(t *testing.T) {
	for seed := range uint64(20) {
		r := rand.New(rand.NewPCG(seed, 0))
		s := mustOpen(t, "/db", Options{FS: vfs.NewMem(vfs.MemOptions{Seed: seed}), Inline: true,
			SegmentBytes: 1 << 20, TailCacheBytes: 512 << 10 << (seed % 2 * 4)})
		var b Batch
		var next uint64
		grow := func() {
			for range 20 {
				records := randomRecords(r, 1+r.IntN(300), 1<<r.IntN(10))
				b.AppendRun(sid(1), next, records)
				next += uint64(len(records) + r.IntN(2))
				commitAndReset(t, s, &b)

				b.Replace(sid(1), r.Uint64N(next), []byte("replaced"))
				if r.IntN(5) == 0 {
					next -= r.Uint64N(min(next, 100))
					b.Truncate(sid(1), next)
				}
				commitAndReset(t, s, &b)
			}
		}
		grow()
		frozen, err := s.Frozen()
		if err != nil {
			t.Fatal(err)
		}
		before := readSingly(s.View().Range(sid(1), 0, 1<<62))
		grow()

		from, to := r.Uint64N(500), next-r.Uint64N(500)
		want := readSingly(s.View().Range(sid(1), from, to))
		got, runs := readRuns(s.View().Range(sid(1), from, to))
		if !reflect.DeepEqual(got, want) || runs > len(want)/10 {
			t.Fatalf("seed %d: %d runs have %d records, want %d", seed, runs, len(got), len(want))
		}
		if got, _ = readRuns(s.View().RangeBack(sid(1), from, to)); !reflect.DeepEqual(got, want) {
			t.Fatalf("seed %d: backwards, there are %d records, want %d", seed, len(got), len(want))
		}
		if got, _ = readRuns(frozen.Range(sid(1), 0, 1<<62)); !reflect.DeepEqual(got, before) {
			t.Fatalf("seed %d: the frozen view has %d records, want %d", seed, len(got), len(before))
		}
		if err := frozen.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestAFlippedBitEndsARun(t *testing.T) {
	const damaged = 700
	disk := vfs.NewMem(vfs.MemOptions{Seed: 1})
	s := mustOpen(t, "/db", Options{FS: disk, Inline: true, SegmentBytes: 1 << 20, TailCacheBytes: -1})
	var b Batch
	for seq := range uint64(1000) {
		b.Append(sid(1), seq, fmt.Appendf(nil, "%0128d", seq))
	}
	commitAndReset(t, s, &b)
	at, err := s.View().Locate(sid(1), damaged)
	if err != nil {
		t.Fatal(err)
	}
	file, err := disk.Open(segmentPath("/db", at.Segment), 0)
	if err == nil {
		_, err = file.WriteAt([]byte{'0' ^ 1}, at.Offset)
	}
	if err != nil {
		t.Fatal(err)
	}

	it := s.View().Range(sid(1), 0, 1000)
	got, runs := readRuns(it)
	var corruption *Corruption
	if len(got) != damaged || runs > 10 || !errors.As(it.Err(), &corruption) {
		t.Errorf("%d runs with %d records end with %v", runs, len(got), it.Err())
	}
	if got, _ = readRuns(s.View().Range(sid(1), damaged+1, 1000)); len(got) != 1000-damaged-1 {
		t.Errorf("%d records follow the damaged one", len(got))
	}
}
