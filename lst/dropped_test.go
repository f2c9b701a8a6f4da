package lst

import (
	"errors"
	"testing"

	"github.com/btrlog/btrlog/lst/vfs"
)

// If the writer drops a Reader's segments, a range over them fails at the first missing record
// instead of skipping it.
func TestRangeOverDroppedSegmentsFails(t *testing.T) {
	const records, read, kept = 2000, 10, 1900
	for _, at := range []bool{false, true} {
		opt := Options{FS: vfs.NewMem(vfs.MemOptions{Seed: 5}), SegmentBytes: 64 << 10, SnapshotRecords: 100,
			Inline: true}
		s := mustOpen(t, "/db", opt)
		for seq := range uint64(records) {
			appendOne(t, s, sid(1), seq, payload(1, int(seq), 300), Acknowledged)
		}
		r, err := OpenReadOnly("/db", opt)
		if err != nil {
			t.Fatal(err)
		}
		if at { // a point in time, instead of the newest state
			points, err := r.Snapshots(1)
			if err != nil {
				t.Fatal(err)
			}
			if r, err = r.At(points[0].Number); err != nil {
				t.Fatal(err)
			}
		}
		it, n := r.View().Range(sid(1), 0, records), uint64(0)
		for ; it.Next(); n++ {
			if it.Seq() != n {
				t.Fatalf("point in time %v: record %d follows %d", at, it.Seq(), n-1)
			}
			if n == read {
				var b Batch
				b.Trim(sid(1), kept)
				if _, err := s.Commit(&b, Forced); err != nil {
					t.Fatal(err)
				}
				if dropped, err := s.Reclaim(); err != nil || dropped == 0 {
					t.Fatalf("%d segments dropped: %v", dropped, err)
				}
			}
		}
		if n >= kept || !errors.Is(it.Err(), ErrTrimmed) {
			t.Fatalf("point in time %v: the range ended at %d with %v, want ErrTrimmed before %d", at, n, it.Err(),
				kept)
		}
	}
}

// Two holes are filled, the lower one first. A range that finds the upper record must not have
// skipped the lower one, because a follower would never return to it.
func TestHoleIsNotPassedWhileItFills(t *testing.T) {
	s := mustOpen(t, "/db", Options{FS: vfs.NewMem(vfs.MemOptions{Seed: 5}), SegmentBytes: 1 << 20, Inline: true})
	const low, high, last = 1, 200, 250
	done := make(chan error, 1)
	go func() {
		var b Batch
		for round := range 20_000 {
			for _, seqs := range [][]uint64{{0, last}, {low, high}} {
				b.Reset()
				if seqs[0] == 0 {
					b.DeleteStream(sid(1))
				}
				b.Append(sid(1), seqs[0], []byte("x"))
				b.Append(sid(1), seqs[1], []byte("x"))
				if _, err := s.Commit(&b, Acknowledged); err != nil {
					done <- err
					return
				}
			}
			if round%1000 == 0 {
				if _, err := s.Reclaim(); err != nil {
					done <- err
					return
				}
			}
		}
		done <- nil
	}()
	v, passed := s.View(), 0
	for {
		select {
		case err := <-done:
			if err != nil || passed > 0 {
				t.Fatalf("%d ranges began with record %d, although %d was there first; %v", passed, high, low, err)
			}
			return
		default:
		}
		if it := v.Range(sid(1), low, last+1); it.Next() && it.Seq() == high {
			passed++
		}
	}
}
