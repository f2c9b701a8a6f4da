package lst

import (
	"runtime"
	"testing"
	"time"

	"github.com/btrlog/btrlog/lst/vfs"
)

// An unforced commit is durable after one interval, even if no commit follows.
func TestQuietWriterLosesNothingAfterAnInterval(t *testing.T) {
	for _, mode := range []Mode{Buffered, Direct} {
		d := vfs.NewMem(vfs.MemOptions{Seed: 3})
		opt := Options{FS: d, Mode: mode, SegmentBytes: 64 << 10, SnapshotInterval: 10 * time.Millisecond}
		s := mustOpen(t, "/db", opt)
		appendOne(t, s, sid(1), 0, []byte("the last of the day"), Acknowledged)
		durable := func() bool {
			s.mu.Lock()
			defer s.mu.Unlock()
			return s.durable == s.applied
		}
		for deadline := time.Now().Add(2 * time.Minute); !durable(); runtime.Gosched() {
			if time.Now().After(deadline) {
				t.Fatalf("mode %d: not on the device after 2,000 intervals", mode)
			}
		}
		opt.FS = d.Crash()
		after := mustOpen(t, "/db", opt)
		if !after.View().Has(sid(1), 0) {
			t.Fatalf("mode %d: the record is lost with the power", mode)
		}
		if err := after.Close(); err != nil {
			t.Fatal(err)
		}
		_ = s.Close() // its disk has crashed
	}
}
