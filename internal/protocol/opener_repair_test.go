package protocol

import (
	"slices"
	"testing"
)

func TestARepairJoinsWhatNoDatagramTakes(t *testing.T) {
	const large, small = 16 << 10, 500
	for name, c := range map[string]struct {
		sizes []int
		want  []uint32 // the records of each message
	}{
		"large records":       {slices.Repeat([]int{large}, 64), []uint32{15, 15, 15, 15, 4}},
		"small records":       {slices.Repeat([]int{small}, 5), []uint32{2, 2, 1}},
		"small among large":   {[]int{small, large, small, small, small, large}, []uint32{6}},
		"one above the limit": {[]int{small, 300 << 10, large}, []uint32{1, 1, 1}},
	} {
		o := &Opener{r: 1, cfg: OpenerConfig{
			BlockBytes: 1336, JoinedBytes: 256 << 10, Settings: Settings{SegmentBytes: DefaultSegmentBytes},
		}}
		for _, size := range c.sizes {
			o.fetched = append(o.fetched, Record{Data: make([]byte, size)})
		}
		o.planRepair()

		var got []uint32
		for _, u := range o.repairs {
			got = append(got, u.count)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: the messages have %v records, want %v", name, got, c.want)
		}
	}
}
