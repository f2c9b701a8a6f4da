package lst

import (
	"math/rand/v2"
	"reflect"
	"runtime"
	"testing"

	"github.com/btrlog/btrlog/lst/vfs"
)

// A node that lags gets some new records before the older ones.
func TestFilledHolesKeepNoCopiesOfTheIndex(t *testing.T) {
	const leaves = 4000
	x := newIndex(nil, nil)
	st := x.stream(sid(1))
	heap := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}

	before := heap()
	for i := uint64(0); i < leaves; i += 2 {
		x.leafFor(st, (i+1)*leafSlots, 0)
		x.leafFor(st, i*leafSlots, 0)
	}
	if each := (heap() - before) / leaves; each > 1<<10 {
		t.Errorf("each leaf keeps %d bytes alive", each)
	}
	runtime.KeepAlive(x)
}

// One stream gets shuffled runs whole. The other gets each record in a run of its own.
func TestRunsFillHolesLikeTheirRecords(t *testing.T) {
	whole, single := sid(1), sid(2)
	for seed := range uint64(30) {
		r := rand.New(rand.NewPCG(seed, 0))
		disk := vfs.NewMem(vfs.MemOptions{Seed: seed})
		options := Options{FS: disk, Inline: true, SegmentBytes: 256 << 10}
		s := mustOpen(t, "/db", options)
		same := func(v View) {
			t.Helper()
			got, _ := v.Stat(whole)
			want, _ := v.Stat(single)
			if got != want || !reflect.DeepEqual(v.Extents(whole, nil), v.Extents(single, nil)) {
				t.Fatalf("seed %d: the stream is %+v, want %+v", seed, got, want)
			}
		}

		var runs []Extent
		for next := uint64(0); next < 3000; next = runs[len(runs)-1].To {
			runs = append(runs, Extent{next, next + 1 + r.Uint64N(400>>(seed%4))})
		}
		r.Shuffle(len(runs), func(i, j int) { runs[i], runs[j] = runs[j], runs[i] })
		var b Batch
		for _, run := range runs[len(runs)/4:] {
			records := randomRecords(r, int(run.To-run.From), 50)
			b.AppendRun(whole, run.From, records)
			for i, record := range records {
				b.Replace(single, run.From+uint64(i), record)
			}
			commitAndReset(t, s, &b)
			same(s.View())
			if r.IntN(3) == 0 {
				if err := s.Snapshot(); err != nil {
					t.Fatal(err)
				}
			}
		}

		options.FS = disk.Clone()
		for _, v := range []View{s.View(), mustOpen(t, "/db", options).View()} {
			same(v)
			if !reflect.DeepEqual(readSingly(v.Range(whole, 0, 1<<62)), readSingly(v.Range(single, 0, 1<<62))) {
				t.Fatalf("seed %d: the streams have different records", seed)
			}
		}
	}
}
