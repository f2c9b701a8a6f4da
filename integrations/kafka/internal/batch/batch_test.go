package batch

import (
	"math"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// FuzzBatch checks that whatever a producer gets in can be compacted.
func FuzzBatch(f *testing.F) {
	const records = "\x10\x00\x00\x00\x02k\x02v\x00" + "\x14\x00\x02\x02\x01\x01\x02\x02h\x02x"
	limits := Limits{MaxBytes: MaxBytes, Earliest: math.MinInt64, Latest: math.MaxInt64}
	for codec := range byte(codecZstd + 1) {
		header := kmsg.RecordBatch{Magic: 2, Attributes: int16(codec), LastOffsetDelta: 1, NumRecords: 2}
		data, _ := compress(codec, header.AppendTo(nil), []byte(records))
		Batch(data).seal(1)
		if err := Batch(data).Check(limits); err != nil {
			f.Fatalf("the seed with codec %d is refused: %v", codec, err)
		}
		f.Add(data)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		b := append(Batch{}, data...)
		if len(b) >= headerBytes {
			b.seal(0)
		}
		if b.Check(limits) != nil {
			return
		}
		out, err := b.Filter(func(r Record) bool { return r.Offset != b.Base() })
		if err != nil {
			t.Fatalf("cannot drop the first record of %x: %v", b, err)
		}
		left := int64(0)
		err = out.Each(func(Record) error {
			left++
			return nil
		})
		switch {
		case err != nil:
			t.Fatalf("%x became %x, which cannot be read: %v", b, out, err)
		case left != b.Offsets()-1:
			t.Fatalf("%x became %x with %d records, want %d", b, out, left, b.Offsets()-1)
		case !out.Intact():
			t.Fatalf("%x became %x, whose checksum is wrong", b, out)
		case out.End() != b.End():
			t.Fatalf("%x became %x, which ends at offset %d, want %d", b, out, out.End(), b.End())
		}
	})
}
