package lst

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/btrlog/btrlog/lst/vfs"
)

// Space comes back without Reclaim, budget or age: of trimmed streams, and of a few keys that are
// overwritten forever.
func TestSpaceComesBackByItself(t *testing.T) {
	const segment, written = 64 << 10, 200 // segments written
	for _, keys := range []bool{false, true} {
		d := vfs.NewMem(vfs.MemOptions{Seed: 4})
		s := mustOpen(t, "/db", Options{FS: d, SegmentBytes: segment})
		var b Batch
		b.Put([]byte("idle"), []byte("from the first segment"))
		if _, err := s.Commit(&b, Acknowledged); err != nil {
			t.Fatal(err)
		}
		for seq := uint64(0); s.Stats().Active < written; seq++ {
			b.Reset()
			if keys {
				b.Put(fmt.Appendf(nil, "k%d", seq%10), payload(1, int(seq), 500))
			} else {
				b.Append(sid(1), seq, payload(1, int(seq), 500))
				b.Trim(sid(1), seq-min(seq, 10))
			}
			if _, err := s.Commit(&b, Acknowledged); err != nil {
				t.Fatal(err)
			}
		}
		for deadline := time.Now().Add(2 * time.Minute); s.Retention().UsedBytes > 6*segment; runtime.Gosched() {
			if time.Now().After(deadline) {
				t.Fatalf("keys %v: a few records alive hold %d segments", keys, s.Retention().UsedBytes/segment)
			}
		}
		if v, err := s.View().GetKV([]byte("idle"), nil); err != nil || string(v) != "from the first segment" {
			t.Fatalf("keys %v: what lay in a dropped segment: %q %v", keys, v, err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
