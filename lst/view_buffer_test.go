package lst

import (
	"bytes"
	"testing"
)

func TestGetChangesNothingBehindItsResult(t *testing.T) {
	const records, size = 20, 64
	record := func(seq int) []byte { return bytes.Repeat([]byte{'a' + byte(seq)}, size) }
	s := mustOpen(t, t.TempDir(), Options{SegmentBytes: 1 << 20})
	var b Batch
	var want []byte
	for seq := range records {
		b.Append(sid(1), uint64(seq), record(seq))
		want = append(want, record(seq)...)
	}
	commitAndReset(t, s, &b)
	frozen, err := s.Frozen()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = frozen.Close() }() // it was only read

	for _, view := range []View{s.View(), frozen.View} {
		page := make([]byte, records*size)
		for seq := records - 1; seq >= 0; seq-- {
			if _, err := view.Get(sid(1), uint64(seq), page[seq*size:seq*size]); err != nil {
				t.Fatal(err)
			}
		}
		if !bytes.Equal(page, want) {
			t.Errorf("the slots of one buffer hold %q", page)
		}
	}
}
