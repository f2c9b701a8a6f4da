package lst

import (
	"bytes"
	"errors"
	"fmt"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog/lst/vfs"
)

// sizedFS counts the bytes that are written through it.
type sizedFS struct {
	vfs.FS
	bytes  atomic.Int64
	before func(p []byte, off int64) // each write
}

type sizedFile struct {
	vfs.File
	fs *sizedFS
}

func (c *sizedFS) Create(name string, flag vfs.Flag) (vfs.File, error) {
	f, err := c.FS.Create(name, flag)
	return &sizedFile{f, c}, err
}

func (c *sizedFS) Open(name string, flag vfs.Flag) (vfs.File, error) {
	f, err := c.FS.Open(name, flag)
	return &sizedFile{f, c}, err
}

func (f *sizedFile) WriteAt(p []byte, off int64) (int, error) {
	f.fs.bytes.Add(int64(len(p)))
	if f.fs.before != nil {
		f.fs.before(p, off)
	}
	return f.File.WriteAt(p, off)
}

// Large commits write each byte once, small ones find zeros before them.
func TestLargeCommitsNeedNoZeros(t *testing.T) {
	disk := &sizedFS{FS: vfs.NewMem(vfs.MemOptions{Seed: 1})}
	const segment, large, small = 8 << 20, 128 << 10, 100
	s, _, err := Open("/db", Options{FS: disk, Mode: Direct, SegmentBytes: segment, MinSegmentBytes: segment})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	seq := uint64(0)
	write := func(n, size int) {
		t.Helper()
		for range n {
			appendOne(t, s, sid(1), seq, payload(1, int(seq), size), Forced)
			seq++
		}
	}
	write(3*segment/large, large) // the first segments were filled before anybody knew
	before := disk.bytes.Load()
	write(8*segment/large, large)
	if wrote := disk.bytes.Load() - before; wrote > 8*segment*11/10 {
		t.Errorf("%d bytes were written for %d", wrote, 8*segment)
	}
	// The background goroutine fills the rest of the segment in which commits become small.
	filled := func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return !s.active.reserved && !s.active.sizeLimited && s.room() > fillAhead
	}
	for begin := time.Now(); !filled(); write(1, small) {
		if time.Since(begin) > 5*time.Minute {
			t.Fatal("commits are small, but the active segment is not filled")
		}
	}
	for i := range seq {
		got, err := s.View().Get(sid(1), i, nil)
		if err != nil || !bytes.Equal(got, payload(1, int(i), large)) && !bytes.Equal(got, payload(1, int(i), small)) {
			t.Fatalf("record %d: %d bytes, %v", i, len(got), err)
		}
	}
}

// Reserved segments use the file system's block size, and a store with both sizes can be reopened.
func TestLargeCommitsAreAligned(t *testing.T) {
	const segment, large, records = 4 << 20, 128 << 10, 128
	disk := vfs.NewMem(vfs.MemOptions{Seed: 1})
	o := Options{FS: disk, Mode: Direct, SegmentBytes: segment, MinSegmentBytes: segment}
	for round := range 2 {
		s, _, err := Open("/db", o)
		if err != nil {
			t.Fatal(err)
		}
		end := (round + 1) * records
		for i := end - records; i < end; i++ {
			appendOne(t, s, sid(1), uint64(i), payload(1, i, large), Forced)
		}
		if got := s.Stats().BlockBytes; got != 4096 {
			t.Errorf("large commits are padded to %d bytes, want 4096", got)
		}
		for i := range end {
			if got, err := s.View().Get(sid(1), uint64(i), nil); err != nil || !bytes.Equal(got, payload(1, i, large)) {
				t.Errorf("record %d: %d bytes, %v", i, len(got), err)
			}
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// A batch of almost a segment's size is stored or refused. It must not roll segments for ever.
func TestAlmostTooLarge(t *testing.T) {
	const segment = 4 << 20
	disk := vfs.NewMem(vfs.MemOptions{Seed: 1})
	s, _, err := Open("/db", Options{FS: disk, Mode: Direct, SegmentBytes: segment, MinSegmentBytes: segment})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	for seq := range uint64(4) { // the later segments are only reserved
		s.mu.Lock()
		largest := int64(segment)
		for s.tooLarge(largest) {
			largest--
		}
		h := s.active.head
		s.mu.Unlock()
		if want, room := largest+linkRoom+int64(h.block), h.room()-int64(h.dataStart); want > room {
			t.Fatalf("an accepted batch needs %d bytes, but an empty segment has %d", want, room)
		}
		appendOne(t, s, sid(1), seq, make([]byte, largest-200), Forced)
	}
}

// A commit that comes to the place where the background goroutine writes zeros waits for them
// (PZ4).
func TestCommitsWaitForZeros(t *testing.T) {
	disk := &sizedFS{FS: vfs.NewMem(vfs.MemOptions{Seed: 1})}
	const segment = 8 << 20
	var store atomic.Pointer[Store]
	var held atomic.Bool
	disk.before = func(p []byte, off int64) {
		s := store.Load()
		if s == nil || held.Load() || len(p) < 64<<10 || firstByte(p) < len(p) {
			return
		}
		for {
			s.mu.Lock()
			inUse := s.active.sizeLimited // otherwise it is the next segment that is made
			met := s.waiting > 0 || s.nextOffset > off+int64(len(p))
			s.mu.Unlock()
			if !inUse || met {
				held.Store(inUse)
				return
			}
			runtime.Gosched()
		}
	}
	s, _, err := Open("/db",
		Options{FS: disk, Mode: Direct, SegmentBytes: segment, MinSegmentBytes: segment, TailCacheBytes: -1})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	store.Store(s)
	seq := uint64(0)
	for begin := time.Now(); !held.Load(); seq++ {
		size := 3000
		if seq%2000 < 200 {
			size = 128 << 10
		}
		appendOne(t, s, sid(1), seq, payload(1, int(seq), size), Forced)
		if time.Since(begin) > 5*time.Minute {
			t.Fatal("nothing was filled in the segment in use")
		}
	}
	for seq := range seq {
		if _, err := s.View().Get(sid(1), seq, nil); err != nil {
			t.Fatalf("record %d: %v", seq, err)
		}
	}
}

// Whatever the background goroutine is doing when the power fails, no zeros come over a record.
func TestPowerLossWhileTheKeeperFills(t *testing.T) {
	const segment, large, small, bulk = 4 << 20, 128 << 10, 3000, 70
	lives := 100
	if underRace {
		lives = 10
	}
	for seed := range lives {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			d := vfs.NewMem(vfs.MemOptions{Seed: uint64(seed)})
			opt := Options{FS: d, Mode: Direct, SegmentBytes: segment, MinSegmentBytes: segment}
			s, _, err := Open("/db", opt)
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			acked := 0
			write := func(size int) bool {
				var b Batch
				b.Append(sid(1), uint64(acked), payload(1, acked, size))
				_, err := s.Commit(&b, Forced)
				if err != nil && !errors.Is(err, vfs.ErrCrashed) {
					t.Fatal(err)
				}
				if err == nil {
					acked++
				}
				return err == nil
			}
			for range bulk {
				write(large)
			}
			d.CrashAfter(int64(40 + 13*seed%200))
			for write(small) {
			}
			opt.FS = d.Crash()
			again, _, err := Open("/db", opt)
			if err != nil {
				t.Fatal(err)
			}
			defer again.Close()
			for i := range acked {
				size := small
				if i < bulk {
					size = large
				}
				if got, err := again.View().Get(sid(1), uint64(i), nil); err != nil ||
					!bytes.Equal(got, payload(1, i, size)) {
					t.Fatalf("of %d records, %d: %v", acked, i, err)
				}
			}
		})
	}
}

// Medium-sized commits find zeros before them only while the device has time to spare.
func TestBusyDeviceGetsNoZeros(t *testing.T) {
	const segment = 4 << 20
	for _, c := range []struct {
		name   string
		size   int
		idle   time.Duration // between commits
		filled bool
	}{{"busy", 32 << 10, 0, false}, {"mostly idle", 32 << 10, time.Second, true}, {"lone pages", 8 << 10, 0, true}} {
		t.Run(c.name, func(t *testing.T) {
			var now atomic.Int64 // each byte that is written takes a nanosecond
			disk := &sizedFS{FS: vfs.NewMem(vfs.MemOptions{Seed: 1}),
				before: func(p []byte, _ int64) { now.Add(int64(len(p))) }}
			s, _, err := Open("/db", Options{FS: disk, Mode: Direct, SegmentBytes: segment, MinSegmentBytes: segment,
				Now: func() time.Time { return time.Unix(1e9, now.Load()) }})
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			hasSpare := func() bool {
				s.mu.Lock()
				defer s.mu.Unlock()
				return s.spare != nil || s.err != nil
			}
			seq, record := uint64(0), make([]byte, c.size)
			write := func(segments int) (perByte float64) {
				before := disk.bytes.Load()
				for range segments * segment / c.size {
					appendOne(t, s, sid(1), seq, record, Forced)
					for !hasSpare() { // idle time must not count as the time of a fill
						runtime.Gosched()
					}
					now.Add(int64(c.idle))
					seq++
				}
				return float64(disk.bytes.Load()-before) / float64(segments*segment)
			}
			for range 3 * segment / (128 << 10) { // a burst leaves reserved segments behind
				appendOne(t, s, sid(1), seq, make([]byte, 128<<10), Forced)
				seq++
			}
			write(3)
			if perByte := write(6); perByte > 1.7 != c.filled {
				t.Errorf("%.2f bytes were written for each byte", perByte)
			}
		})
	}
}
