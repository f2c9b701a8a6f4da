package lst

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/btrlog/btrlog/lst/vfs"
)

func TestARangeTakesRunsFromTheTailCache(t *testing.T) {
	const records = 2000
	value := func(seq uint64) []byte { return fmt.Appendf(nil, "%0128d", seq) }
	for between, wantsRuns := range map[int]bool{0: true, 4 << 10: false} {
		s := mustOpen(t, "/db", Options{FS: vfs.NewMem(vfs.MemOptions{Seed: 1}), Inline: true,
			SegmentBytes: 1 << 20, TailCacheBytes: 16 << 20})
		var b Batch
		for seq := range uint64(records) {
			b.Append(sid(1), seq, value(seq))
			if between > 0 {
				b.Append(sid(2), seq, make([]byte, between))
			}
			if seq%50 == 49 {
				if _, err := s.Commit(&b, Forced); err != nil {
					t.Fatal(err)
				}
				b.Reset()
			}
		}

		windows := map[pos]bool{}
		it := s.View().Range(sid(1), 0, records)
		for seq := range uint64(records) {
			if !it.Next() || it.Seq() != seq || !bytes.Equal(it.Value(), value(seq)) {
				t.Fatalf("record %d is %d with %q: %v", seq, it.Seq(), it.Value(), it.Err())
			}
			if len(it.window) > 0 {
				windows[it.windowAt] = true
			}
		}
		if hasRuns := len(windows) > 0; hasRuns != wantsRuns || len(windows) > records/100 {
			t.Errorf("with %d bytes between its records, a range has made %d copies of runs", between, len(windows))
		}
	}
}
