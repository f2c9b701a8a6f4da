package lst

import (
	"cmp"
	"slices"
)

// derivation builds a Reader's next index from its newest one. The views of a Reader are never
// closed and keep their state, so both indexes must stay readable. They share all that is the same,
// and the garbage collector frees what only unused views refer to.
//
//   - A stream or key is copied before it changes, and so is its path in the trie.
//   - An append at or above EOF goes into the shared leaves and their shared list. No older index
//     looks there, because it has its own EOF.
//   - A leaf and the list of leaves are copied before any other change of a slot.
//   - The fields that only a writer uses belong to the newest index. An index can therefore be
//     derived from only once, even if that fails.
type derivation struct {
	index *index // its byID contains exactly the streams that it does not share

	// What has been copied already.
	streamNodes map[*tnode[stream]]bool
	kvNodes     map[*tnode[kvEntry]]bool
	lists       map[*stream]bool
	leaves      map[*leaf]bool
}

// derive returns an index that has the state of x after the operations.
func (x *index) derive(ops *replayOps) (*index, error) {
	next := newIndex(x.files, nil)
	next.attached, next.derived, next.closed, next.loaded = true, true, x.closed, x.loaded
	next.streams.share(&x.streams)
	next.kvs.share(&x.kvs)
	next.live, next.records, next.bytes, next.kvBytes = x.live, x.records, x.bytes, x.kvBytes
	next.slab, next.lists, next.slots = x.slab, x.lists, x.slots

	d := derivation{
		index: next, streamNodes: map[*tnode[stream]]bool{}, kvNodes: map[*tnode[kvEntry]]bool{},
		lists: map[*stream]bool{}, leaves: map[*leaf]bool{},
	}
	for i := range ops.ops {
		op := &ops.ops[i]
		if op.isKV() {
			d.ownKey(ops.kvs[op.target].key)
			ops.applyKV(next, op)
		} else if st := d.ownStream(ops.ids[op.target], op); st != nil {
			d.ownSlots(st, op)
			next.applyTo(st, op)
		}
	}
	next.dirtyStreams, next.dirtyKVs, next.seal, next.sealMem = nil, nil, nil, nil // a Reader writes nothing
	return next, cmp.Or(next.broken, next.damage)
}

// ownKey prepares for an operation that replaces or deletes the value of key.
func (d *derivation) ownKey(key []byte) {
	x := d.index
	x.kvs.unshare(key, d.kvNodes)
	if old := x.kvs.get(key); old != nil {
		empty := &kvEntry{key: old.key}
		x.kvBytes += empty.bytes() - old.bytes()
		x.kvs.put(key, empty)
	}
}

// ownStream returns the stream that op may change, or nil if there is none and op creates none.
func (d *derivation) ownStream(id StreamID, op *replayOp) *stream {
	x := d.index
	if st := x.byID.get(&id); st != nil {
		return st
	}
	old := x.streams.get(id[:])
	if old == nil && !op.makesStream() {
		return nil
	}
	st := &stream{id: id}
	if old != nil {
		st.copyState(old)
	}
	x.streams.unshare(id[:], d.streamNodes)
	x.publish(st)
	return st
}

// ownSlots copies the leaves in which op would change what an older index sees.
func (d *derivation) ownSlots(st *stream, op *replayOp) {
	switch {
	case op.code == opTruncate:
		_, i := findLeaf(st.list(), op.seq)
		for ; i < len(st.list()); i++ {
			d.ownLeaf(st, i)
		}
	case op.isRecord():
		// Reopening a sealed leaf loses its trimmed records, which an older index may still list.
		if l, i := findLeaf(st.list(), op.seq); l != nil && (op.seq < st.eof.Load() || l.open.Load() == nil) {
			d.ownLeaf(st, i)
		}
	}
}

// ownLeaf replaces the stream's leaf i with a copy.
func (d *derivation) ownLeaf(st *stream, i int) {
	x, old := d.index, st.list()[i]
	if d.leaves[old] {
		return
	}
	l := x.newLeaf(old.base, 0, nil)
	if o := old.open.Load(); o != nil {
		l.open.Store(x.slots.grown(o, len(o.cells), o.base))
	} else {
		l.setSealedMap(old.sealedMap())
		l.sealed.Store(old.sealed.Load())
		l.segs = slices.Clone(old.segs)
	}
	d.leaves[l] = true

	if !d.lists[st] {
		own := slices.Clone(st.list()) // not publishLeaves, which would keep many such copies alive
		st.leaves.Store(&own)
		d.lists[st] = true
	}
	st.list()[i] = l
	st.run, st.tail = nil, nil // they may refer to the old leaf
}
