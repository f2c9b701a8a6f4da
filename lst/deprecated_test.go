package lst

import (
	"bytes"
	"errors"
	"testing"

	"github.com/btrlog/btrlog/lst/vfs"
)

// plainFS has files with the ReadyBytes of vfs.PlainReadier.
type plainFS struct {
	vfs.FS
	readied *int
}

type plainFile struct {
	vfs.File
	readied *int
}

func (p plainFS) Open(name string, flag vfs.Flag) (vfs.File, error) {
	f, err := p.FS.Open(name, flag)
	if err != nil {
		return nil, err
	}
	return plainFile{f, p.readied}, nil
}

func (plainFile) ReadyBytes() int { return testUnit }

func (f plainFile) Ready(off int64, n int) error {
	*f.readied++
	return f.File.(vfs.Readier).Ready(off, n)
}

func TestPlainReadierIsUsed(t *testing.T) {
	d, opt := readyStore(1)
	readied := 0
	opt.FS = plainFS{d, &readied}
	s := mustOpen(t, "/db", opt)
	for seq := range 100 {
		appendOne(t, s, sid(1), uint64(seq), payload(1, seq, 100), Acknowledged)
	}
	if err := s.Close(); err != nil || readied < 2 {
		t.Errorf("Ready was called %d times; %v", readied, err)
	}
}

// commitMiB commits one batch of n records of 1 MiB, and reads its last record back.
func commitMiB(t *testing.T, s *Store, stream int, n int) error {
	t.Helper()
	var b Batch
	for seq := range n {
		b.Append(sid(stream), uint64(seq), bytes.Repeat([]byte{byte(seq)}, 1<<20))
	}
	_, err := s.Commit(&b, Forced)
	if err == nil {
		hasMiB(t, s, stream, n-1)
	}
	return err
}

func hasMiB(t *testing.T, s *Store, stream, seq int) {
	t.Helper()
	got, err := s.View().Get(sid(stream), uint64(seq), nil)
	if err != nil || !bytes.Equal(got, bytes.Repeat([]byte{byte(seq)}, 1<<20)) {
		t.Fatalf("record %d of stream %d: %d bytes, %v", seq, stream, len(got), err)
	}
}

// A batch may be larger than the eighth of the budget that a segment has by default.
func TestLargeBatchUnderBudget(t *testing.T) {
	for _, mode := range []Mode{Buffered, Direct} {
		opt := Options{FS: vfs.NewMem(vfs.MemOptions{}), Mode: mode, DiskBudgetBytes: 128 << 20}
		s := mustOpen(t, "/db", opt)
		if err := commitMiB(t, s, 1, 20); err != nil {
			t.Fatal(err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		s = mustOpen(t, "/db", opt)
		hasMiB(t, s, 1, 19)
		if err := errors.Join(commitMiB(t, s, 2, 20), s.Close()); err != nil {
			t.Fatal(err)
		}
	}
}

func TestLargeBatchesKeepTheBudget(t *testing.T) {
	const budget = 32 << 20
	for _, drop := range []bool{false, true} {
		s := mustOpen(t, "/db", Options{FS: vfs.NewMem(vfs.MemOptions{}), DiskBudgetBytes: budget, DropOldest: drop})
		if err := commitMiB(t, s, 1, 17); !errors.Is(err, ErrTooLarge) {
			t.Fatalf("more than half of the budget: %v", err)
		}
		refused := 0
		for stream := 1; stream <= 6; stream++ {
			if err := commitMiB(t, s, stream, 10); errors.Is(err, ErrNoSpace) && !drop {
				refused++
			} else if err != nil {
				t.Fatalf("DropOldest %v, batch %d: %v", drop, stream, err)
			}
			if used := s.Stats().SegmentBytes; used > budget {
				t.Fatalf("DropOldest %v: %d bytes are used", drop, used)
			}
		}
		// The refused batches must not keep smaller ones from getting a segment.
		if err := errors.Join(commitMiB(t, s, 7, 3), s.Close()); err != nil || (refused == 0) != drop {
			t.Fatalf("DropOldest %v: %d batches refused, then %v", drop, refused, err)
		}
	}
}
