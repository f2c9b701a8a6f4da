package realdata

import (
	"bytes"
	"testing"
)

func TestFill(t *testing.T) {
	emptyPage := make([]byte, 4096)
	for kind := range Kinds {
		for _, size := range []int{0, 1, 23, 8192, 100_001} {
			a, b := make([]byte, size), bytes.Repeat([]byte{1}, size)
			Fill(a, kind, 7)
			Fill(b, kind, 7)
			if !bytes.Equal(a, b) {
				t.Errorf("kind %d, %d bytes: the contents depend on more than the seed", kind, size)
			}
			if size < 8192 {
				continue
			}
			if want := kind != Random && kind != Frames; bytes.Contains(a, emptyPage) != want {
				t.Errorf("kind %d, %d bytes: has 4 KiB of zeros: %v", kind, size, !want)
			}
			Fill(b, kind, 8)
			if bytes.Equal(a, b) != (kind == Zeros) {
				t.Errorf("kind %d, %d bytes: another seed gives the same contents: %v", kind, size, kind != Zeros)
			}
		}
	}
}
