package lst

import (
	"encoding/binary"
	"hash/crc32"
	"runtime/metrics"
	"testing"

	"github.com/btrlog/btrlog/lst/vfs"
)

// boundAllocation fails the test if over limit bytes are allocated until its result is called.
func boundAllocation(t *testing.T, limit int) func() {
	allocated := func() uint64 {
		sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
		metrics.Read(sample)
		return sample[0].Value.Uint64()
	}
	before := allocated()
	return func() {
		if n := allocated() - before; n > uint64(limit) {
			t.Errorf("%d bytes were allocated, the limit is %d", n, limit)
		}
	}
}

// eachFrame visits what looks like the frames of a segment, whatever their checksums.
func eachFrame(data []byte, fn func(off int, frame []byte)) {
	for off := headerBytes; off+frameHeadBytes <= len(data); {
		end := off + frameHeadBytes + int(binary.LittleEndian.Uint32(data[off+4:]))
		if end > len(data) || end < off {
			return
		}
		fn(off, data[off:end])
		off = end
	}
}

// reseal corrects the checksums of a segment's header and frames, so that changed bytes reach the
// code behind the checksums.
func reseal(data []byte, number uint32) {
	if len(data) < headerBytes {
		return
	}
	binary.LittleEndian.PutUint32(data[60:], crc32.Checksum(data[:60], castagnoli))
	eachFrame(data, func(off int, f []byte) {
		putFrameHead(f, frameKind(f[0]), frameStamp(binary.LittleEndian.Uint16(f[1:])),
			pos(binary.LittleEndian.Uint64(f[8:])), mkpos(number, int64(off)), binary.LittleEndian.Uint32(data[32:]))
	})
}

// FuzzSegment reads, inspects, opens and salvages stores whose second segment contains arbitrary
// bytes. Nothing may panic, and a wrong length must not cause a large allocation.
func FuzzSegment(f *testing.F) {
	s := buildSmall(f, Buffered)
	names, _ := s.disk.List("/db")
	data, _ := s.disk.ReadFile("/db/" + segmentName(2))
	f.Add(data, false, false)
	f.Add(data, true, true)
	f.Add(data[:1000], true, false)
	f.Add([]byte{}, false, false)
	f.Fuzz(func(t *testing.T, data []byte, last, sealed bool) {
		defer boundAllocation(t, 64<<20+500*len(data))()
		data = append([]byte(nil), data...)
		if sealed {
			reseal(data, 2)
		}
		disk := s.disk.Clone()
		disk.WriteFile("/db/"+segmentName(2), data)
		for _, n := range names {
			if k, ok := parseSegmentName(n); ok && k > 2 && last {
				_ = disk.Remove("/db/" + n)
			}
		}
		opt := s.opt
		opt.FS = disk
		opt.TailCacheBytes = -1
		if r, err := OpenReadOnly("/db", opt); err == nil {
			readAll(r.View())
			_, _ = r.Snapshots(0)
			_ = r.Close()
		}
		if in, err := Inspect("/db", opt); err == nil {
			_, _ = in.Scan(func(int64, int64) error { return nil })
			in.Close()
		}
		st, _, err := Open("/db", opt)
		opt.Salvage = true
		if err != nil {
			if st, _, err = Open("/db", opt); err != nil {
				return
			}
		}
		readAll(st.View())
		if err := st.Close(); err != nil && !sealed {
			t.Fatal(err)
		}
	})
}

// FuzzBodies feeds the parsers after the checksums directly: bytes that are damaged in memory, or
// written by a faulty program, must not crash a reader.
func FuzzBodies(f *testing.F) {
	data, _ := buildSmall(f, Buffered).disk.ReadFile("/db/" + segmentName(2))
	seen := map[byte]bool{}
	eachFrame(data, func(_ int, frame []byte) {
		if !seen[frame[0]] {
			seen[frame[0]] = true
			f.Add(frame[frameHeadBytes:])
		}
	})
	f.Fuzz(func(t *testing.T, body []byte) {
		defer boundAllocation(t, 4<<20+2000*len(body))()
		x := newIndex(newFileSet(vfs.NewMem(vfs.MemOptions{}), "/", 1), nil)
		n := 0
		_ = decodeOps(body, func(*batchOp) error { n++; return nil })
		if n > len(body) {
			t.Fatalf("%d operations in %d bytes", n, len(body))
		}
		number, _ := binary.Uvarint(body)
		if x.loadTable(body, number) == nil {
			x.streams.ascend(nil, func(st *stream) bool { return x.loadedStream(st) == nil })
		}
		_, _ = decodeRoot(body, 1)
		_, _ = parseContents(body)
		id, leaf := leafName(body)
		if d, err := parseLeaf(body, id, leaf<<leafShift); err == nil {
			d.all(func(i int, s slot) {
				if d.get(i) != s {
					t.Fatalf("slot %d is %v by scan and %v by lookup", i, s, d.get(i))
				}
			})
		}
	})
}
