package lst

// truncate removes the records of st at or above the given sequence. The data on disk does not
// change. A restart replays the operation from its batch, and the next snapshot rewrites the
// stream's entry.
func (x *index) truncate(st *stream, from uint64) {
	from = max(from, st.trim.Load())
	if from >= st.eof.Load() {
		return
	}
	if x.newestView != 0 {
		x.saveStream(st)
	}
	ls := st.list()
	keep := len(ls)
	for keep > 0 && ls[keep-1].base >= from {
		keep--
	}
	var cut *leaf // the leaf with records on both sides of from
	if keep > 0 && ls[keep-1].base+leafSlots > from {
		cut = ls[keep-1]
	}
	if cut != nil && cut.open.Load() == nil && x.reopen(st, cut) == nil {
		return // the leaf is damaged: the store stops
	}
	x.touch(st, from&^(leafSlots-1))
	st.cut = true
	count, contig := st.count(), st.contig()
	st.inner.Add(1)
	st.ver.Add(1)
	st.eof.Store(from) // first, so that new readers stop there
	for _, l := range ls[keep:] {
		if x.newestView != 0 {
			x.saveLeaf(st, l)
		}
		count -= x.forgetLeaf(st, l)
		l.ref = 0
		l.open.Store(x.slots.make(0, 0)) // nothing is left that could be sealed
	}
	if cut != nil {
		count -= x.cutLeaf(st, cut, int(from-cut.base))
	}
	rest := ls[:keep:keep] // capped: appends must not write into the array that readers use
	st.leaves.Store(&rest)
	st.tail = nil
	st.low.Store(min(st.low.Load(), from))
	st.resetEnds(count, min(contig, from))
	st.ver.Add(1)
	st.findRun()
}

// cutLeaf removes the slots of an open leaf from slot i on, and returns how many records
// they held.
func (x *index) cutLeaf(st *stream, l *leaf, i int) (n uint64) {
	if x.newestView != 0 {
		x.saveLeaf(st, l)
	}
	o := l.open.Load()
	c := x.slots.grown(o, leafSlots, o.base) // readers of the old slots keep them
	for k := o.next(i); k < leafSlots; k = o.next(k + 1) {
		s := o.get(k)
		c.cells[k].Store(0)
		if l.base+uint64(k) >= st.trim.Load() {
			x.liveAdd(s.at.seg(), -1, -int64(s.n))
			st.bytes.Add(-uint64(s.n))
			n++
		}
	}
	l.open.Store(c)
	if l.ref != 0 {
		l.ref, l.refDirty, l.queued = 0, false, false // the frame being written has the old content
	}
	l.whole = true
	return n
}
