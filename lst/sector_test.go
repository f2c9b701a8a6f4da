package lst

import (
	"bytes"
	"fmt"
	"path"
	"testing"

	"github.com/btrlog/btrlog/lst/vfs"
)

// copyToDisk copies a directory to a new disk.
func copyToDisk(t *testing.T, from *vfs.Mem, dir string, shape vfs.MemOptions) *vfs.Mem {
	t.Helper()
	from, to := from.Clone(), vfs.NewMem(shape)
	names, err := from.List(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		data, err := from.ReadFile(path.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		to.WriteFile(path.Join(dir, name), data)
	}
	return to
}

// A store that moves to another disk goes on there, and no write shares a physical sector.
func TestMoveToADiskWithOtherSectors(t *testing.T) {
	disks := map[string]vfs.MemOptions{
		"512n": {}, "512e": {PhysicalBytes: 4096}, "4Kn": {BlockBytes: 4096}, "16K": {PhysicalBytes: 16 << 10},
		"no direct": {NoDirect: true},
	}
	for from := range disks {
		for to, shape := range disks {
			for _, inline := range []bool{true, false} {
				t.Run(fmt.Sprintf("%s to %s, inline %v", from, to, inline), func(t *testing.T) {
					disk := vfs.NewMem(disks[from])
					opt := Options{FS: disk, Mode: Direct, SegmentBytes: 256 << 10, Inline: true}
					s := mustOpen(t, "/db", opt)
					appendOne(t, s, sid(1), 0, payload(1, 0, 700), Forced)
					if err := s.Close(); err != nil {
						t.Fatal(err)
					}
					opt.FS = copyToDisk(t, disk, "/db", shape)
					opt.Inline = inline
					s = mustOpen(t, "/db", opt)
					for seq := 1; seq < 400; seq++ {
						appendOne(t, s, sid(1), uint64(seq), payload(1, seq, 700), Forced)
						st := s.Stats()
						want := max(shape.BlockBytes, shape.PhysicalBytes)
						if st.BlockBytes > 1 && st.BlockBytes < want {
							t.Fatalf("record %d is in blocks of %d bytes, a sector has %d", seq, st.BlockBytes, want)
						}
					}
					if err := s.Close(); err != nil {
						t.Fatal(err)
					}
					s = mustOpen(t, "/db", opt)
					defer func() { _ = s.Close() }()
					for seq := range 400 {
						got, err := s.View().Get(sid(1), uint64(seq), nil)
						if err != nil || !bytes.Equal(got, payload(1, seq, 700)) {
							t.Fatalf("record %d: %v", seq, err)
						}
					}
				})
			}
		}
	}
}

// A store whose blocks are smaller than the physical sectors still frees a disk that has no space
// for another segment.
func TestFullDiskWithLargerPhysicalSectors(t *testing.T) {
	disk := vfs.NewMem(vfs.MemOptions{CapacityBytes: 3 * 64 << 10})
	opt := Options{FS: disk, Mode: Direct, SegmentBytes: 64 << 10, Inline: true}
	s := mustOpen(t, "/db", opt)
	seq := uint64(0)
	for ; s.HasRoom(1000); seq++ {
		appendOne(t, s, sid(1), seq, payload(1, int(seq), 700), Forced)
	}
	opt.FS = copyToDisk(t, disk, "/db", vfs.MemOptions{CapacityBytes: disk.UsedBytes(), PhysicalBytes: 4096})
	s = mustOpen(t, "/db", opt)
	var b Batch
	b.Trim(sid(1), seq)
	if _, err := s.Commit(&b, Forced); err != nil {
		t.Fatal(err)
	}
	if n, err := s.Reclaim(); n == 0 || err != nil {
		t.Fatalf("%d segments dropped: %v", n, err)
	}
	appendOne(t, s, sid(1), seq, []byte("goes on"), Forced)
}
