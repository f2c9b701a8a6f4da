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
		if Batch(data).Check(limits) != nil {
			f.Fatal(Batch(data).Check(limits))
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
		left := int64(0)
		out, err := b.Filter(func(r Record) bool { return r.Offset != b.Base() })
		if err != nil || out.Each(func(Record) error { left++; return nil }) != nil || left != b.Offsets()-1 ||
			!out.Intact() || out.End() != b.End() {
			t.Fatalf("%x became %x: %v", b, out, err)
		}
	})
}
