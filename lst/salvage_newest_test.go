package lst

import (
	"testing"

	"github.com/btrlog/btrlog/lst/vfs"
)

// The newest segment file is gone and no other one was made after it: only the frames before
// it say that it was there. A store that opens in spite of damage must not take that for its end.
func TestSalvageMissesTheNewestFileAlone(t *testing.T) {
	disk := vfs.NewMem(vfs.MemOptions{Seed: 31})
	opt := Options{FS: disk, Mode: Direct, SegmentBytes: 256 << 10, Inline: true, Salvage: true}
	s, _, err := Open("/s", opt)
	if err != nil {
		t.Fatal(err)
	}
	id, n := StreamID{1}, uint64(0)
	for ; s.Stats().Active < 2; n++ {
		var b Batch
		b.Append(id, n, make([]byte, 5000))
		if _, err := s.Commit(&b, Forced); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	names, err := disk.List("/s")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		if number, ok := parseSegmentName(name); ok && number > 1 {
			if err := disk.Remove("/s/" + name); err != nil {
				t.Fatal(err)
			}
		}
	}
	s, report, err := Open("/s", opt)
	if err != nil || len(report.Losses) != 1 || !report.Losses[0].All {
		t.Fatalf("%d of %d records are left, and the store reports %v, %v", s.Stats().Records, n, report.Losses, err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}
