package lst

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"github.com/btrlog/btrlog/lab/rig/realdata"
	"github.com/btrlog/btrlog/lst/vfs"
)

// Zeros in payloads hide neither the newest snapshot nor the fact that the store was closed.
func TestZerosInPayloads(t *testing.T) {
	for _, mode := range []Mode{Buffered, Direct} {
		for _, size := range []int{8192, 100_000, 400_000} {
			for _, kind := range []realdata.Kind{realdata.Zeros, realdata.Pages} {
				value := make([]byte, size)
				realdata.Fill(value, kind, 1)
				for total := 1_200_000; total < 4_000_000; total += 700_000 {
					t.Run(fmt.Sprint(mode, size, kind, total), func(t *testing.T) {
						closeAndOpenWith(t, mode, value, uint64(total/size))
					})
				}
			}
		}
	}
}

func closeAndOpenWith(t *testing.T, mode Mode, value []byte, records uint64) {
	opt := Options{FS: vfs.NewMem(vfs.MemOptions{}), Mode: mode, Inline: true, TailCacheBytes: -1}
	s := mustOpen(t, "/db", opt)
	for seq := range records {
		appendOne(t, s, sid(1), seq, value, Forced)
		if seq == 0 {
			if err := s.Snapshot(); err != nil {
				t.Fatal(err)
			}
		}
	}
	var b Batch
	b.Trim(sid(1), records-1)
	_, err := s.Commit(&b, Forced)
	_, reclaimErr := s.Reclaim()
	if err := errors.Join(err, reclaimErr, s.Close()); err != nil {
		t.Fatal(err)
	}
	s, rep, err := Open("/db", opt)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := s.View().Get(sid(1), records-1, nil); err != nil || !bytes.Equal(got, value) {
		t.Errorf("the last record: %v", err)
	}
	if rep.ReplayedRecords != 0 || len(value) < 128<<10 && rep.ReplayedBytes != 0 {
		t.Errorf("after a Close: %+v", rep)
	}
}

// A power failure keeps a later write, but not the sector with a batch that follows zeros. The
// later write must not count.
func TestLostBatchDoesNotLookLikePadding(t *testing.T) {
	for _, block := range []int{512, 4096} {
		for zeros := 400; zeros < 1100; zeros++ {
			disk := vfs.NewMem(vfs.MemOptions{BlockBytes: block})
			opt := Options{FS: disk, Mode: Direct, SegmentBytes: 64 << 10, Inline: true, TailCacheBytes: -1}
			s := mustOpen(t, "/db", opt)
			appendOne(t, s, sid(1), 0, []byte("durable"), Forced)
			var page, small Batch
			page.Append(sid(1), 1, make([]byte, zeros))
			small.Append(sid(2), 0, []byte("small"))
			page.sum()
			small.sum()
			small.done = make(chan commitResult, 1)
			var err error
			if n := s.commitSome([]*Batch{&page, &small}, &page, &err); n != 2 || err != nil {
				t.Fatalf("%d batches in one write: %v", n, err)
			}
			appendOne(t, s, sid(3), 0, []byte("later"), Acknowledged)

			name := segmentPath("/db", 1)
			data, _ := disk.ReadFile(name)
			clear(data[small.loc.Offset&^511 : alignUp(small.loc.Offset+int64(small.loc.Length), 512)])
			disk = disk.Clone()
			disk.WriteFile(name, data)
			opt.FS = disk
			if v := mustOpen(t, "/db", opt).View(); v.Has(sid(3), 0) || v.Has(sid(2), 0) {
				t.Fatalf("blocks of %d, %d zeros: the log has a gap", block, zeros)
			}
		}
	}
}

// Frames that move to the next block fit into the buffer and the segment, even if the blocks are
// large, and larger than they were when the batches formed a group.
func TestMovedFramesWithLargeBlocks(t *testing.T) {
	for _, block := range []int{8 << 10, 64 << 10} {
		opt := Options{FS: vfs.NewMem(vfs.MemOptions{}), Mode: Direct, SegmentBytes: 1 << 20, Inline: true,
			SnapshotRecords: 3, TailCacheBytes: -1}
		s := mustOpen(t, "/db", opt)
		appendOne(t, s, sid(9), 0, nil, Forced)
		opt.FS = opt.FS.(*vfs.Mem).Clone()
		opt.BlockBytes = block
		s = mustOpen(t, "/db", opt)
		s.spare = nil // built again, with the new blocks
		const rounds, width = 60, 12
		for seq := range uint64(rounds) {
			var group []*Batch
			for n := range width {
				b := &Batch{done: make(chan commitResult, 1)}
				b.Put([]byte{'k', byte(n)}, make([]byte, 600))
				b.Append(sid(100+n), seq, make([]byte, 600+int(seq)*50))
				b.sum()
				group = append(group, b)
			}
			for rest := group; len(rest) > 0; {
				rest = rest[s.commitSome(rest, nil, nil):]
			}
			for _, b := range group {
				if r := <-b.done; r.err != nil {
					t.Fatal(r.err)
				}
			}
		}
		opt.FS = opt.FS.(*vfs.Mem).Clone()
		if st := mustOpen(t, "/db", opt).Stats(); st.Records != 1+rounds*width || st.BlockBytes != block {
			t.Errorf("blocks of %d: %+v", block, st)
		}
	}
}
