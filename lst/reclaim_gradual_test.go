package lst

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog/lst/vfs"
)

// endlessFS frees a file for as long as it may.
type endlessFS struct {
	vfs.FS
	removals atomic.Int32
}

func (e *endlessFS) RemoveGradually(name string, pause func(time.Duration) bool) error {
	e.removals.Add(1)
	for pause(time.Millisecond) {
	}
	return e.Remove(name)
}

// A backlog of dead files must not keep the store's other work waiting.
func TestGradualRemovalIsBounded(t *testing.T) {
	const segment, size, records = 1 << 20, 64 << 10, 128
	disk := &endlessFS{FS: vfs.NewMem(vfs.MemOptions{Seed: 1})}
	s, _, err := Open("/db", Options{FS: disk, SegmentBytes: segment, MinSegmentBytes: segment})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	for seq := range uint64(records) {
		appendOne(t, s, sid(1), seq, make([]byte, size), Forced)
	}
	var b Batch
	b.Trim(sid(1), records)
	if _, err := s.Commit(&b, Forced); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Reclaim(); err != nil {
		t.Fatal(err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if gradual := disk.removals.Load(); s.dropped < 6 || gradual < 1 || gradual > 2 {
		t.Errorf("%d of %d files were removed gradually", gradual, s.dropped)
	}
}
