package lst

import (
	"runtime"
	"testing"
)

// A node that lags gets some new records before the older ones.
func TestFilledHolesKeepNoCopiesOfTheIndex(t *testing.T) {
	const leaves = 4000
	x := newIndex(nil, nil)
	st := x.stream(sid(1))
	heap := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}

	before := heap()
	for i := uint64(0); i < leaves; i += 2 {
		x.leafFor(st, (i+1)*leafSlots, 0)
		x.leafFor(st, i*leafSlots, 0)
	}
	if each := (heap() - before) / leaves; each > 1<<10 {
		t.Errorf("each leaf keeps %d bytes alive", each)
	}
	runtime.KeepAlive(x)
}
