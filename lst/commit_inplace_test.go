package lst

import (
	"bytes"
	"testing"

	"github.com/btrlog/btrlog/lst/vfs"
)

func TestALargeBatchIsWrittenFromItsOwnMemory(t *testing.T) {
	disk := vfs.NewMem(vfs.MemOptions{Seed: 1})
	options := Options{FS: disk, Mode: Direct, Inline: true, SegmentBytes: 4 << 20}
	s := mustOpen(t, "/db", options)
	var first, second Batch
	first.Append(sid(2), 0, []byte("this write has the link"))
	commitAndReset(t, s, &first)

	prepare := func(b *Batch, seq uint64) Write {
		b.Append(sid(1), seq, bytes.Repeat([]byte{byte(seq)}, 2*inPlaceFrom))
		w, err := s.Prepare(b)
		if err != nil || &w.Buffer[0] != &b.frame[0] {
			t.Fatalf("record %d is not written in place: %v", seq, err)
		}
		return w
	}
	complete := func(w Write, b *Batch) {
		if err := s.Complete(w, w.Execute()); err != nil {
			t.Fatal(err)
		}
		b.Reset()
		b.Append(sid(3), 0, bytes.Repeat([]byte{0xff}, 2*inPlaceFrom))
	}
	// The second write waits for the first, while its batch is already used again.
	one, two := prepare(&first, 1), prepare(&second, 2)
	complete(two, &second)
	complete(one, &first)

	// No later write may use the memory of those batches.
	first.Reset()
	complete(prepare(&first, 3), &first)
	var small Batch
	small.Append(sid(2), 1, make([]byte, 1000))
	commitAndReset(t, s, &small)
	for _, b := range []*Batch{&first, &second} {
		if bytes.Count(b.Payload(0), []byte{0xff}) != 2*inPlaceFrom {
			t.Error("the store has changed a batch that it had given back")
		}
	}

	options.FS = disk.Clone()
	for _, s := range []*Store{s, mustOpen(t, "/db", options)} {
		for seq := uint64(1); seq <= 2; seq++ {
			value, err := s.View().Get(sid(1), seq, nil)
			if err != nil || bytes.Count(value, []byte{byte(seq)}) != 2*inPlaceFrom {
				t.Errorf("record %d is wrong: %v", seq, err)
			}
		}
	}
}
