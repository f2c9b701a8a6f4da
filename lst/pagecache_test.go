package lst

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/btrlog/btrlog/lst/vfs"
)

// warmFS tells what a store has read back into the page cache.
type warmFS struct {
	vfs.FS
	asked chan warmRange
}

type warmRange struct {
	file     string
	from, to int64
}

type warmFile struct {
	vfs.File
	name  string
	asked chan warmRange
}

func (f *warmFS) Open(name string, flag vfs.Flag) (vfs.File, error) {
	file, err := f.FS.Open(name, flag)
	if err != nil {
		return nil, err
	}
	return warmFile{file, filepath.Base(name), f.asked}, nil
}

func (f warmFile) Warm(off, n int64) { f.asked <- warmRange{f.name, off, off + n} }

// Direct writes are read back without gaps and across segments, but never up to the position of the
// next write.
func TestDirectWritesAreReadBack(t *testing.T) {
	fs := &warmFS{vfs.NewMem(vfs.MemOptions{Seed: 1}), make(chan warmRange, 1000)}
	s := mustOpen(t, "/db", Options{FS: fs, Mode: Direct, SegmentBytes: 4 * warmUnit})
	defer s.Close()
	first := s.Stats().Active
	ends := map[uint32]int64{}
	for seq := uint64(0); s.Stats().Active < first+2 || s.Stats().ActiveOffset < 3*warmUnit; seq++ {
		appendOne(t, s, sid(1), seq, payload(1, int(seq), 50_000), Forced)
		ends[s.Stats().Active] = s.Stats().ActiveOffset
	}
	last, end := s.Stats().Active, s.Stats().ActiveOffset

	deadline := time.After(5 * time.Minute)
	done := map[string]int64{}
	for done[segmentName(last)] < end-warmUnit {
		select {
		case r := <-fs.asked:
			if r.from != done[r.file] || r.to <= r.from {
				t.Fatalf("%s: bytes %d to %d are read behind the first %d", r.file, r.from, r.to, done[r.file])
			}
			done[r.file] = r.to
		case <-deadline:
			t.Fatalf("only this was read back after a minute: %v; the end is %d of segment %d", done, end, last)
		}
	}
	for n := first; n < last; n++ {
		if got := done[segmentName(n)]; got < ends[n] {
			t.Errorf("segment %d: %d of %d bytes are read back", n, got, ends[n])
		}
	}
	if got := done[segmentName(last)]; got > end || got%warmBlock != 0 {
		t.Errorf("read up to %d, and the end is %d", got, end)
	}
}

func TestNothingIsReadBack(t *testing.T) {
	for _, opt := range []Options{{Mode: Direct, NoPageCache: true}, {Mode: Buffered}} {
		fs := &warmFS{vfs.NewMem(vfs.MemOptions{Seed: 2}), make(chan warmRange, 1000)}
		opt.FS, opt.SegmentBytes = fs, 4*warmUnit
		s := mustOpen(t, "/db", opt)
		for seq := range uint64(100) {
			appendOne(t, s, sid(1), seq, payload(1, int(seq), 50_000), Forced)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		if n := len(fs.asked); n != 0 {
			t.Errorf("mode %d: read back %d times", opt.Mode, n)
		}
	}
}
