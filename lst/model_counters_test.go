package lst

import "fmt"

// recount derives a stream's count and size from its leaves. It reads nothing from the disk, so it
// disturbs neither the caches nor the faults of a test. A sealed leaf gives its size by its totals.
func recount(st *stream) (count, size uint64) {
	trim := st.trim.Load()
	for _, l := range st.list() {
		present := l.presentMap()
		open := l.open.Load()
		for i := present.next(l.below(trim)); i < leafSlots; i = present.next(i + 1) {
			count++
			if open != nil {
				size += uint64(open.get(i).n)
			}
		}
		if open == nil {
			for _, total := range l.segs {
				size += total.bytes
			}
		}
	}
	return count, size
}

// checkCounters compares the counters behind Stat with the index. It leaves out the streams that a
// lazy start has not loaded, which have no counters yet. Nothing may change the index meanwhile.
func checkCounters(x *index) (err error) {
	x.streams.ascend(nil, func(st *stream) bool {
		count, size := recount(st)
		if st.count() != count || st.bytes.Load() != size {
			err = fmt.Errorf("the counters of stream %v say %d records and %d bytes, but its index has %d and %d",
				st.id, st.count(), st.bytes.Load(), count, size)
		}
		return err == nil
	})
	return err
}
