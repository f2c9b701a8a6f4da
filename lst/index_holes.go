package lst

// fillHole enters the first of some consecutive appends together, if they lie in a hole of the leaf
// that the stream has changed last. It returns how many it has entered. It leaves the last one that
// it could take to add, which decides whether the leaf is finished.
func (x *index) fillHole(st *stream, ops []batchOp, at pos) int {
	first, l := ops[0].seq, st.tail
	if x.newestView != 0 || st.gone || l == nil || l.base != first&^(leafSlots-1) || l.ref != 0 || l.queued {
		return 0
	}
	o := l.open.Load()
	if o == nil || len(o.cells) != leafSlots || o.far != nil || at.seg()-o.base > cellReach {
		return 0
	}
	if first <= st.low.Load() || first >= st.eof.Load() {
		return 0
	}

	slot0 := int(first - l.base)
	room := min(len(ops), leafSlots-slot0, int(min(st.eof.Load()-first, leafSlots)))
	absent := 0
	for absent < room && ops[absent].code == opAppendNext && !o.has(slot0+absent) {
		absent++
	}
	count := absent - 1
	if count <= 0 {
		return 0
	}

	records, contig := st.count(), st.contig()
	st.inner.Add(1) // before storing the slots; see stream.after
	st.ver.Add(1)
	var bytes uint64
	for i := range count {
		o.set(slot0+i, slot{at + pos(ops[i].off), uint32(ops[i].n)})
		l.dirty.set(slot0 + i)
		bytes += uint64(ops[i].n)
	}
	if contig == first {
		contig += uint64(count) // the next record is absent
	}
	st.setEnds(st.low.Load(), contig, st.eof.Load(), records+uint64(count))
	st.bytes.Add(bytes)
	st.ver.Add(1)

	x.liveAdd(at.seg(), int64(count), int64(bytes))
	x.touch(st, l.base)
	return count
}
