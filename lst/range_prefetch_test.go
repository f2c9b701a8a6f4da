package lst

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/btrlog/btrlog/lst/vfs"
)

func TestPrefetchReadsLittleMoreThanItsStream(t *testing.T) {
	counted := &countFS{FS: vfs.NewMem(vfs.MemOptions{Seed: 1})}
	disk := &warmFS{counted, make(chan warmRange, 1000)}
	s := mustOpen(t, "/db", Options{FS: disk, Mode: Direct, NoPageCache: true, SegmentBytes: 4 << 20,
		TailCacheBytes: 512 << 10})
	defer func() { _ = s.Close() }()

	rng := rand.New(rand.NewPCG(1, 0))
	records := map[uint64][]byte{}
	var seq uint64
	var total int64
	for turn := range uint64(150) {
		var b Batch
		for range 1 + rng.IntN(12) {
			seq += 1 + rng.Uint64N(2) // with holes
			records[seq] = payload(1, int(seq), rng.IntN(1<<(6+rng.IntN(11))))
			b.Append(sid(1), seq, records[seq])
			total += int64(len(records[seq]))
		}
		b.Append(sid(2), turn, make([]byte, 100_000))
		if _, err := s.Commit(&b, Forced); err != nil {
			t.Fatal(err)
		}
	}

	counted.bytes.Store(0)
	it := s.View().Range(sid(1), 0, seq+1)
	it.Prefetch()
	for it.Next() {
		if want, ok := records[it.Seq()]; !ok || !bytes.Equal(it.Value(), want) {
			t.Fatalf("record %d differs", it.Seq())
		}
		delete(records, it.Seq())
	}
	if it.Err() != nil || len(records) > 0 {
		t.Fatalf("%d records are missing: %v", len(records), it.Err())
	}

	var announced int64
	for range len(disk.asked) {
		r := <-disk.asked
		announced += r.to - r.from
	}
	// The last records are in the tail cache.
	if announced < total*9/10 || announced > total || counted.bytes.Load() > total*12/10 {
		t.Errorf("for %d bytes, %d were announced and %d read", total, announced, counted.bytes.Load())
	}
}
