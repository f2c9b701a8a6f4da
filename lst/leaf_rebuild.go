package lst

import (
	"errors"
	"io/fs"
)

// rebuildReach is how many segments are searched for the records of a damaged index leaf. The
// search ends at the leaf's own segment, because a leaf's records usually lie right before its
// frame.
const rebuildReach = 4

// slotsOf returns the slots of a sealed leaf. If the leaf's frame is damaged, they are
// rebuilt from the batches, which contain the same information. A record that is not found
// gets a slot that reads as damaged.
func (x *index) slotsOf(id StreamID, l *leaf, s *sealedLeaf) (*openSlots, error) {
	d, err := x.leafData(id, l.base, s)
	if err == nil {
		return d, nil // hot path: return before the variable damage is allocated
	}
	var damage *Corruption
	if !errors.As(err, &damage) {
		return nil, err
	}
	var all [leafSlots]slot
	list := *x.files.list.Load()
	if len(list) == 0 {
		return nil, err
	}
	r := rereader(x.files.fs, x.files.dir)
	from := max(list[0].number, s.at.seg()-min(s.at.seg(), rebuildReach-1))
	for n := from; n <= s.at.seg(); n++ {
		seg, serr := r.segment(n)
		if errors.As(serr, new(*Corruption)) || errors.Is(serr, fs.ErrNotExist) || serr == nil && seg.reason != "" {
			continue
		}
		if serr != nil {
			return nil, serr
		}
		limit := s.at.off()
		if n < s.at.seg() {
			// Frames that a crash has left after the end of a segment do not count.
			next, nerr := r.segment(n + 1)
			if nerr != nil || !next.link {
				continue
			}
			limit = next.prev.off()
		}
		serr = r.sweep(seg, limit, false, func(p part, body []byte) error {
			if p.kind != kindBatch || p.body {
				return nil
			}
			return leafOps(body, p.at+frameHeadBytes, id, l.base, &all)
		})
		if serr != nil {
			return nil, serr
		}
	}
	there := l.sealedMap()
	for i := range all {
		switch {
		case !there.has(i):
			all[i] = slot{}
		case all[i].at == 0:
			all[i].at = s.at + frameHeadBytes
		}
	}
	d = slotsOf(&all)
	s.rebuilt.Store(true)
	x.loaded.keep(s, d)
	return d, nil
}

// leafOps applies a batch's operations on the leaf at base to its slots. The argument at is the
// position of the batch's body.
func leafOps(body []byte, at pos, id StreamID, base uint64, all *[leafSlots]slot) error {
	return decodeOps(body, func(op *batchOp) error {
		if op.stream != id || op.code == opPut || op.code == opDelete {
			return nil
		}
		i := op.seq & (leafSlots - 1)
		switch {
		case op.code == opDropStream:
			*all = [leafSlots]slot{}
		case op.code == opTruncate:
			for k := range all {
				if base+uint64(k) >= op.seq {
					all[k] = slot{}
				}
			}
		case op.isRecord() && op.seq&^(leafSlots-1) == base && (all[i].at == 0 || op.code == opReplace):
			all[i] = slot{at + pos(op.off), uint32(op.n)}
		}
		return nil
	})
}

// changeable returns the slots of a sealed leaf that is about to be changed. If the leaf had to be
// rebuilt and some records were not found, changeable corrects the live counts of the segments to
// match the slots. Otherwise a segment could look empty although it is not.
func (x *index) changeable(st *stream, l *leaf) (*openSlots, error) {
	s := l.sealed.Load()
	d, err := x.slotsOf(st.id, l, s)
	switch {
	case errors.Is(err, errDropped) && s.at.seg() < x.files.first():
		d = deadSlots(l, s, st.trim.Load())
	case err != nil || !s.rebuilt.Load():
		return d, err
	}
	segs := d.segs(l.below(st.trim.Load()), nil)
	for _, c := range l.segs {
		x.liveAdd(c.seg, -int64(c.n), -int64(c.bytes))
		st.bytes.Add(-c.bytes)
	}
	for _, c := range segs {
		x.liveAdd(c.seg, int64(c.n), int64(c.bytes))
		st.bytes.Add(c.bytes)
	}
	l.segs = segs
	return d, nil
}

// deadSlots stands in for a leaf frame whose segment was dropped. Only records pin segments, and a
// leaf's records lie before its frame, so all of them were removed before the drop. The leaf itself
// can stay in the index, for its holes. During a replay it can even list records, which one of the
// next operations removes. They get slots that are never read.
func deadSlots(l *leaf, s *sealedLeaf, trim uint64) *openSlots {
	var all [leafSlots]slot
	there := l.sealedMap()
	for i := there.next(l.below(trim)); i < leafSlots; i = there.next(i + 1) {
		all[i].at = s.at + frameHeadBytes
	}
	return slotsOf(&all)
}
