package partition

import "testing"

func TestLaggingConsumersShareOneBudget(t *testing.T) {
	const piece = 1 << 20
	for consumers, want := range map[int]int64{1: 2 * mostLoadBytes, 32: aheadBudget, 1000: aheadBudget} {
		var memory AheadMemory
		for range consumers {
			memory.join()
		}
		waiting := make([]int64, consumers)
		for range 5 {
			for i := range waiting {
				waiting[i] += memory.reserve(waiting[i], piece, mostLoadBytes)
			}
		}
		if memory.used != want || consumers == 32 && waiting[31] != waiting[0] {
			t.Errorf("%d consumers have %d bytes, want %d; the first has %d, and the last %d",
				consumers, memory.used, want, waiting[0], waiting[consumers-1])
		}
	}
}
