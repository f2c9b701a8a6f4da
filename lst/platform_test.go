package lst

import (
	"bytes"
	"errors"
	"slices"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/lst/vfs"
)

// On Windows a program that copies a segment can keep others from removing it. The store continues,
// also when it is opened meanwhile, and drops the segment when it is free.
func TestSegmentInUseIsDroppedLater(t *testing.T) {
	d, opt := memStore(7, Buffered)
	s := mustOpen(t, "/db", opt)
	last := uint64(0)
	write := func(n uint64) {
		for end := last + n; last < end; last++ {
			appendOne(t, s, sid(1), last, payload(1, int(last), 500), Acknowledged)
		}
	}
	trim := func() {
		var b Batch
		b.Trim(sid(1), last-10)
		if _, err := s.Commit(&b, Forced); err != nil {
			t.Fatal(err)
		}
	}
	check := func(when string) {
		t.Helper()
		for seq := last - 10; seq < last; seq++ {
			if got, err := s.View().Get(sid(1), seq, nil); err != nil || !bytes.Equal(got, payload(1, int(seq), 500)) {
				t.Fatalf("%s: record %d: %v", when, seq, err)
			}
		}
	}
	reopen := func() {
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		s = mustOpen(t, "/db", opt)
	}
	write(400)
	trim()

	d.Inject(vfs.Fault{Ops: vfs.OpRemove, Path: segmentName(2), Err: vfs.ErrInUse})
	if n, err := s.Reclaim(); n != 1 || err != nil {
		t.Fatalf("%d segments dropped in front of the one in use, %v; want 1", n, err)
	}
	write(100)
	check("in use")
	reopen()
	check("opened while in use")
	names, err := d.List("/db")
	if err != nil || !slices.Contains(names, segmentName(2)) || slices.Contains(names, segmentName(3)) {
		t.Fatalf("segment 2 is in use and 3 is not: %v, %v", names, err)
	}

	d.ClearFaults()
	reopen()
	check("opened when free")
	if names, err = d.List("/db"); err != nil || slices.Contains(names, segmentName(2)) {
		t.Fatalf("segment 2 is free and still there: %v, %v", names, err)
	}
	trim()
	if n, err := s.Reclaim(); n == 0 || err != nil {
		t.Fatalf("%d segments dropped, %v", n, err)
	}
	check("in the end")
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}

// Where no space can be reserved, as on Windows and macOS, a commit can meet the full disk in the
// middle of a segment. It stops the store. What was acknowledged can be read on the full disk, and
// the store continues when there is space again.
func TestFullDiskWithoutReservation(t *testing.T) {
	d := vfs.NewMem(vfs.MemOptions{Seed: 8, CapacityBytes: 200 << 10})
	d.Inject(vfs.Fault{Ops: vfs.OpAllocate, Err: vfs.ErrNotSupported})
	opt := Options{FS: d, SegmentBytes: 64 << 10, SnapshotRecords: 100}
	s := mustOpen(t, "/db", opt)
	seq := uint64(0)
	put := func() error {
		var b Batch
		b.Append(sid(1), seq, payload(1, int(seq), 300))
		_, err := s.Commit(&b, Acknowledged)
		return err
	}
	var err error
	for err = put(); err == nil; err = put() {
		seq++
	}
	if !errors.Is(err, syscall.ENOSPC) || s.Err() == nil || seq < 300 {
		t.Fatalf("commit %d: %v; stopped by %v, want a full disk", seq, err, s.Err())
	}
	check := func(when string) {
		t.Helper()
		for k := range seq {
			if got, err := s.View().Get(sid(1), k, nil); err != nil || !bytes.Equal(got, payload(1, int(k), 300)) {
				t.Fatalf("%s: record %d of %d: %v", when, k, seq, err)
			}
		}
	}
	_ = s.Close() // it says again why it stopped
	s = mustOpen(t, "/db", opt)
	check("on the full disk")
	_ = s.Close()
	d.SetCapacity(400 << 10)
	s = mustOpen(t, "/db", opt)
	if st, _ := s.View().Stat(sid(1)); st.EOF != seq && st.EOF != seq+1 {
		t.Fatal(violation.Errorf("the stream ends at %d, acknowledged were %d", st.EOF, seq))
	} else {
		seq = st.EOF // the outcome of the last commit was unknown
	}
	for range 100 {
		if err := put(); err != nil {
			t.Fatalf("with space again: %v", err)
		}
		seq++
	}
	check("in the end")
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}
