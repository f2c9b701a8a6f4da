package protocol

import "testing"

func TestSpareClassesFitTheirRecords(t *testing.T) {
	for size := maxSlotBuffer + 1; size <= maxSpareBuffer; size += 1 + size>>18 {
		class, capacity := spareClass(size)
		if own, _ := spareClass(capacity); own != class || class < 0 || class >= spareClasses ||
			capacity < size || capacity > size+size/4 {
			t.Fatalf("a record of %d bytes gets class %d, of %d bytes", size, class, capacity)
		}
	}
}

// The slots of a long ring must not each keep a buffer for the largest record that they have held.
func TestWriterOfMixedSizesKeepsItsRation(t *testing.T) {
	const ration = 1 << 20
	w, err := NewWriter(WriterConfig{Log: 1, Epoch: 1, Start: 1, Qw: 1, Ensemble: Ensemble{{Node: "a", Incarnation: 1}},
		Settings: Settings{Window: 1024, SegmentBytes: MaxSegmentBytes}}, 1)
	if err != nil {
		t.Fatal(err)
	}
	w.Ration(ration)
	data := make([]byte, 64<<10)
	sizes := []int{10, 100, 1024, 1025, 0, 8192, 64 << 10}
	var sends []Send
	appendAll := func(sizes []int) {
		for i := range 3000 {
			x, err := w.Append(1, data[:sizes[i%len(sizes)]])
			if err != nil {
				t.Fatal(err)
			}
			sends = w.TakeSends(sends[:0])
			w.HandleAck(1, &Ack{Log: 1, Epoch: 1, Incarnation: 1, Kind: AckAppend, First: x, Last: x})
		}
	}
	appendAll(sizes[:3])
	for range 3 {
		appendAll(sizes)
	}
	held := w.spare.bytes
	for _, s := range w.ring {
		held += cap(s.data) + cap(s.small)
	}
	if limit := ration*5/4 + 2*maxSlotBuffer*len(w.ring); w.Committed() != 12000 || held > limit || w.Kept() > ration {
		t.Errorf("after %d commits the writer holds %d bytes, and counts %d", w.Committed(), held, w.Kept())
	}
}
