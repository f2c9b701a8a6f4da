package lst

import (
	"errors"
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/btrlog/btrlog/lst/vfs"
)

// With default options an empty store takes little space, and the files grow with what it holds:
// never more than twice the payload, and not many files.
func TestSegmentsGrowWithTheStore(t *testing.T) {
	for _, mode := range []Mode{Buffered, Direct} {
		d := vfs.NewMem(vfs.MemOptions{Seed: 1})
		opt := Options{FS: d, Mode: mode, Inline: true, TailCacheBytes: -1}
		s := mustOpen(t, "/db", opt)
		if used := d.UsedBytes(); used > 4<<20 {
			t.Fatalf("mode %d: an empty store takes %d bytes", mode, used)
		}
		var b Batch
		payloads, seq := int64(0), uint64(0)
		for ; payloads < 40<<20; seq++ {
			b.Reset()
			b.Append(sid(1), seq, payload(1, int(seq), 40<<10))
			payloads += 40 << 10
			if _, err := s.Commit(&b, Acknowledged); err != nil {
				t.Fatal(err)
			}
			if used := d.UsedBytes(); used > 2*payloads+4<<20 {
				t.Fatalf("mode %d: %d bytes on disk for %d", mode, used, payloads)
			}
		}
		st := s.Stats()
		if st.Segments > 12 || s.Retention().UsedBytes != d.UsedBytes() {
			t.Fatalf("mode %d: %d files of %d bytes, %d on disk", mode, st.Segments, s.Retention().UsedBytes,
				d.UsedBytes())
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		s = mustOpen(t, "/db", opt)
		if now := s.Stats(); now.SegmentBytes != st.SegmentBytes {
			t.Fatalf("mode %d: the files have %d bytes after a restart, %d before", mode, now.SegmentBytes,
				st.SegmentBytes)
		}
		for i := uint64(0); i < seq; i += 50 {
			if got, err := s.View().Get(sid(1), i, nil); err != nil ||
				string(got) != string(payload(1, int(i), 40<<10)) {
				t.Fatalf("mode %d: record %d: %d bytes, %v", mode, i, len(got), err)
			}
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// A batch may be as large as SegmentBytes allows, however small the files are.
func TestLargeBatchInSmallSegments(t *testing.T) {
	for _, inline := range []bool{true, false} {
		for _, mode := range []Mode{Buffered, Direct} {
			d := vfs.NewMem(vfs.MemOptions{Seed: 1})
			opt := Options{FS: d, Mode: mode, SegmentBytes: 4 << 20, MinSegmentBytes: 64 << 10, Inline: inline}
			s := mustOpen(t, "/db", opt)
			appendOne(t, s, sid(1), 0, []byte("small"), Forced)
			appendOne(t, s, sid(1), 1, payload(1, 1, 3<<20), Forced)
			appendOne(t, s, sid(1), 2, []byte("small"), Forced)
			var b Batch
			for i := range 5 {
				b.Append(sid(1), 3+uint64(i), payload(1, i, 1<<20))
			}
			if _, err := s.Commit(&b, Forced); !errors.Is(err, ErrTooLarge) {
				t.Fatalf("mode %d: a batch larger than any segment: %v", mode, err)
			}
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
			s = mustOpen(t, "/db", opt)
			if got, err := s.View().Get(sid(1), 1, nil); err != nil || string(got) != string(payload(1, 1, 3<<20)) {
				t.Fatalf("mode %d: %d bytes, %v", mode, len(got), err)
			}
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// Keys that are overwritten again and again take a small multiple of what lives, and nobody calls
// Reclaim for it. A record that is never trimmed does not change that once it is gone.
func TestOverwrittenKeysTakeLittleSpace(t *testing.T) {
	const keys, size, rounds = 2000, 200, 70
	for _, mode := range []Mode{Buffered, Direct} {
		d := vfs.NewMem(vfs.MemOptions{Seed: 1})
		s := mustOpen(t, "/db", Options{FS: d, Mode: mode, MinSegmentBytes: 64 << 10,
			SnapshotInterval: 20 * time.Millisecond})
		var b Batch
		for i := range keys * rounds {
			b.Put(fmt.Appendf(nil, "key %d", i%keys), payload(i%keys, i/keys, size))
			if b.Len() == 100 {
				if _, err := s.Commit(&b, Acknowledged); err != nil {
					t.Fatal(err)
				}
				b.Reset()
			}
		}
		const alive = keys * size
		eventually(t, func() error {
			if used := d.UsedBytes(); used > 4*alive {
				return fmt.Errorf("mode %d: %d bytes on disk for %d alive: %+v", mode, used, alive, s.Retention())
			}
			return nil
		})
		n := 0
		s.View().KVs(nil, func(key, value []byte) bool {
			var k int
			fmt.Sscanf(string(key), "key %d", &k)
			if n++; string(value) != string(payload(k, rounds-1, size)) {
				t.Fatalf("mode %d: %s is %.20q", mode, key, value)
			}
			return true
		})
		if n != keys {
			t.Fatalf("mode %d: %d keys", mode, n)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// eventually waits until ok returns nil. The test's own time limit ends it otherwise.
func eventually(t *testing.T, ok func() error) {
	t.Helper()
	limit := time.Now().Add(5 * time.Minute)
	for {
		err := ok()
		if err == nil {
			return
		}
		if time.Now().After(limit) {
			t.Fatal(err)
		}
		runtime.Gosched()
	}
}

// A disk that is full of small segments of growing size can free itself, by trims and by
// deletes, also when most of what it holds are key-value pairs.
func TestFullDiskOfSmallSegmentsFreesItself(t *testing.T) {
	for _, mode := range []Mode{Buffered, Direct} {
		for _, keys := range []int{0, 300, 1200} {
			d := vfs.NewMem(vfs.MemOptions{Seed: 1})
			opt := Options{FS: d, Mode: mode, MinSegmentBytes: 256 << 10, SegmentBytes: 1 << 20, Inline: true,
				SnapshotRecords: 100}
			s := mustOpen(t, "/db", opt)
			var b Batch
			for i := range keys {
				b.Reset()
				b.Put(fmt.Appendf(nil, "key %d", i), payload(i, 0, 500))
				if _, err := s.Commit(&b, Forced); err != nil {
					t.Fatal(err)
				}
			}
			d.SetCapacity(d.UsedBytes() + 2<<20)
			seq := uint64(0)
			for round := range 6 {
				before := seq
				for ; ; seq++ {
					b.Reset()
					b.Append(sid(1), seq, payload(1, int(seq), 900))
					b.Put(fmt.Appendf(nil, "key %d", int(seq)%max(keys, 1)), payload(1, int(seq), 500))
					if _, err := s.Commit(&b, Forced); errors.Is(err, ErrNoSpace) {
						break
					} else if err != nil {
						t.Fatal(err)
					}
				}
				if seq < before+50 {
					t.Fatalf("mode %d, %d keys, round %d: only %d records fit", mode, keys, round, seq-before)
				}
				if round%2 == 1 {
					d.Kill()
					s = mustOpen(t, "/db", opt)
				}
				b.Reset()
				b.Trim(sid(1), seq)
				if _, err := s.Commit(&b, Forced); err != nil {
					t.Fatalf("mode %d, %d keys, round %d: trim on a full disk: %v", mode, keys, round, err)
				}
				if n, err := s.Reclaim(); err != nil || n == 0 {
					t.Fatalf("mode %d, %d keys, round %d: reclaim on a full disk dropped %d: %v", mode, keys, round,
						n, err)
				}
			}
		}
	}
}

// A store that was written with other sizes counts what its files take, and not what new ones
// would.
func TestBudgetCountsFilesOfOtherSizes(t *testing.T) {
	const budget = 64 << 20
	for _, c := range []struct{ before, after int64 }{{0, 16 << 20}, {16 << 20, 1 << 20}} {
		d := vfs.NewMem(vfs.MemOptions{Seed: 1})
		opt := Options{FS: d, Inline: true, SegmentBytes: 16 << 20, MinSegmentBytes: c.before}
		s := mustOpen(t, "/db", opt)
		seq := uint64(0)
		for ; seq < 50; seq++ {
			appendOne(t, s, sid(1), seq, payload(1, int(seq), 100_000), Forced)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		opt.SegmentBytes, opt.MinSegmentBytes, opt.DiskBudgetBytes = c.after, c.after, budget
		s = mustOpen(t, "/db", opt)
		var err error
		for ; err == nil; seq++ {
			var b Batch
			b.Append(sid(1), seq, payload(1, int(seq), 100_000))
			_, err = s.Commit(&b, Forced)
		}
		// The segment that was ready for the first owner keeps its size.
		if used := d.UsedBytes(); used < 40<<20 || used > budget+16<<20 {
			t.Errorf("segments of %d bytes: %d on disk, the budget is %d: %v", c.after, used, budget, err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
