package archive

import (
	"testing"

	"github.com/btrlog/btrlog/objstore/memory"
)

// Copies of a segment share a key even if their compression differs. A Reader must not apply the
// cached footer of one copy to another.
func TestReaderSwitchesToCopyWithOtherCompression(t *testing.T) {
	for name, write := range map[string]func(*testing.T, *Archive){
		"packed":     func(t *testing.T, a *Archive) { flushPack(t, a, packPlan(testLog, 1, 1, 150)) },
		"standalone": func(t *testing.T, a *Archive) { flush(t, a, plan(1, 1, 1, 150, 150, 0)) },
	} {
		t.Run(name, func(t *testing.T) {
			store := memory.New(memory.Options{})
			plain := newArchive(t, store, Options{})
			write(t, plain)
			r := plain.Reader(testLog)
			want(t, r, 1, Watermark{}, 1)

			page, err := store.List(t.Context(), "", "", 0)
			if err != nil {
				t.Fatal(err)
			}
			for _, o := range page.Objects {
				if err := store.Delete(t.Context(), o.Key); err != nil {
					t.Fatal(err)
				}
			}
			write(t, newArchive(t, store, Options{Compression: deflate}))
			want(t, r, 2, Watermark{}, 1)
		})
	}
}
