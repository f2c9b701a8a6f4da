package lst

import (
	"runtime"
	"sort"
	"sync/atomic"
)

// past contains the old versions that the writer saves for frozen views (Store.Frozen). They let
// each view show the state at its creation.
//
//   - Views are numbered (VW1). They are created under the store's lock, so no batch is half
//     applied. When a stream first changes after the newest view was created, the writer saves the
//     stream's bounds and list of leaves under that view's number. A view reads the oldest version
//     saved under its own number or a higher one. If there is none, the stream is unchanged, and
//     the view reads the live stream.
//   - The writer saves a version before it changes a stream or leaf (VW2). A reader reads the live
//     stream or leaf before it checks for a saved version. If either order were reversed, the view
//     could show part of a later batch.
//   - Appends at the end of a stream require no further saving, because the new records lie at or
//     above the view's EOF (VW3). If a leaf holds records of the newest view, the writer also saves
//     the leaf's slots before it changes the leaf in any other way. Sealing a partly trimmed leaf
//     counts as such a change, because the leaf's frame omits the trimmed records.
//   - A deleted stream stays in past.deleted for older views (VW4). A new stream is marked so that
//     older views do not see it.
//   - Key-value pairs are read as they were at the moment when the view was created (MO1 to MO3,
//     kv_versions.go) (VW5).
//   - No segment that a view may read is dropped (segment_hold.go) (VW6).
//
// If no view is open, an append costs only one extra load of index.newestView. That field is next
// to the counts that the append updates anyway.
type past struct {
	number  uint64    // number of the most recently created view
	open    []*frozen // ascending by number
	deleted trie[deletedStream]
	// notCreated is the old version of every stream created while the newest view is open.
	notCreated *streamOld
}

// streamOld is the version of a stream at the creation of a view. Older views read it too, unless
// an older streamOld applies to them.
type streamOld struct {
	st   stream // immutable; st.old points back to this streamOld
	none bool   // there was no such stream
	view uint64
	next atomic.Pointer[streamOld]
}

// leafOld is like streamOld, but for a leaf.
type leafOld struct {
	leaf leaf
	view uint64
	next atomic.Pointer[leafOld]
}

// deletedStream holds the deleted streams of one id that open views may read.
type deletedStream struct {
	st   *stream
	next *deletedStream
}

// saveStream saves the state of st for the newest view, unless it is already saved. It is called
// before each change to a stream while a view is open.
func (x *index) saveStream(st *stream) {
	last := st.old.Load()
	if last != nil && last.view >= x.newestView {
		return
	}
	o := st.frozenCopy(x.newestView)
	o.next.Store(last)
	st.old.Store(o)
	f := x.past.open[len(x.past.open)-1]
	f.streams = append(f.streams, st)
}

// frozenCopy returns a copy of the current state of st for a view.
func (st *stream) frozenCopy(view uint64) *streamOld {
	o := &streamOld{view: view}
	c := &o.st
	c.id, c.frozen = st.id, true
	c.old.Store(o)
	for {
		ver := st.ver.Load()
		if ver&1 != 0 {
			runtime.Gosched()
			continue
		}
		c.copyState(st)
		if st.ver.Load() == ver {
			return o
		}
	}
}

// asOf returns the saved version of st for a view, or nil if the view reads the live stream.
func (st *stream) asOf(view uint64) (found *streamOld) {
	for o := st.old.Load(); o != nil && o.view >= view; o = o.next.Load() {
		found = o
	}
	return found
}

// asOf returns the leaf that a view reads: either l or a saved version of it.
func (l *leaf) asOf(view uint64) *leaf {
	found := l
	for o := l.old.Load(); o != nil && o.view >= view; o = o.next.Load() {
		found = &o.leaf
	}
	return found
}

// newStream returns a stream that is about to be created by a batch.
func (x *index) newStream(id StreamID) *stream {
	st := &stream{id: id, born: x.begun}
	if x.newestView != 0 {
		st.old.Store(x.past.notCreated) // before it can be found
	}
	return st
}

// saveLeaf saves the slots of l for the newest view, if that view has records in l and they are not
// saved yet. It is called after saveStream and before each change listed in VW3. An open leaf
// continues with a copy of its slots.
func (x *index) saveLeaf(st *stream, l *leaf) {
	if o := st.old.Load(); o != nil && o.view >= x.newestView && (o.none || l.base >= o.st.eof.Load()) {
		return // all its records came later
	}
	last, view := l.old.Load(), x.newestView
	if o := st.old.Load(); o != nil {
		view = max(view, o.view)
	}
	if last != nil && last.view >= view {
		return
	}
	old := &leafOld{view: view}
	old.leaf.base = l.base
	old.next.Store(last)
	o := l.open.Load()
	if o != nil {
		old.leaf.open.Store(o)
	} else {
		old.leaf.setSealedMap(l.sealedMap())
		old.leaf.sealed.Store(l.sealed.Load())
	}
	l.old.Store(old)
	if o != nil {
		l.open.Store(x.slots.grown(o, len(o.cells), o.base))
		st.run = nil // it may point to the saved cells
	}
	f := x.past.open[len(x.past.open)-1]
	f.leaves = append(f.leaves, l)
}

// saveDeleted keeps a stream that is about to be deleted, if a view may read it.
func (x *index) saveDeleted(st *stream) {
	x.saveStream(st)
	if o := st.old.Load(); o.none && o.next.Load() == nil {
		return // the stream is newer than all views
	}
	x.past.deleted.put(st.id[:], &deletedStream{st, x.past.deleted.get(st.id[:])})
}

// removeDeleted removes a deleted stream that no view needs any more.
func (p *past) removeDeleted(st *stream) {
	var rest *deletedStream
	for g := p.deleted.get(st.id[:]); g != nil; g = g.next {
		if g.st != st {
			rest = &deletedStream{g.st, rest}
		}
	}
	if rest == nil {
		p.deleted.del(st.id[:])
	} else {
		p.deleted.put(st.id[:], rest)
	}
}

// addView registers a new view. This method and those below require the writer's lock.
func (x *index) addView(f *frozen) {
	p := &x.past
	p.number++
	f.number, x.newestView = p.number, p.number
	p.notCreated = &streamOld{view: p.number, none: true}
	p.open = append(p.open, f)
	f.moment = x.moments.now.Load()
	x.moments.frozen = append(x.moments.frozen, f.moment)
}

// removeView unregisters a view. The caller frees its saved versions with release.
func (x *index) removeView(f *frozen) {
	p := &x.past
	i := p.after(f.number - 1)
	p.open = append(p.open[:i], p.open[i+1:]...)
	x.moments.frozen = append(x.moments.frozen[:i], x.moments.frozen[i+1:]...)
	x.newestView = 0
	if n := len(p.open); n > 0 {
		x.newestView = p.open[n-1].number
	} else {
		p.notCreated = nil
	}
}

// after returns the index of the first open view with a number above n.
func (p *past) after(n uint64) int {
	return sort.Search(len(p.open), func(i int) bool { return p.open[i].number > n })
}

// serves reports whether an open view has a number in (above, upTo].
func (p *past) serves(above, upTo uint64) bool {
	i := p.after(above)
	return i < len(p.open) && p.open[i].number <= upTo
}

// release frees some of the versions saved for the closed view f, and reports whether more remain.
// Versions that an older view still needs are handed over to that view.
func (x *index) release(f *frozen) (more bool) {
	var older *frozen
	if i := x.past.after(f.number); i > 0 {
		older = x.past.open[i-1]
	}
	for range releaseAtOnce {
		switch n := len(f.streams); {
		case n > 0:
			st := f.streams[n-1]
			f.streams[n-1], f.streams = nil, f.streams[:n-1]
			if x.past.pruneStream(st); older != nil {
				older.streams = append(older.streams, st)
			}
		case len(f.leaves) > 0:
			n = len(f.leaves)
			l := f.leaves[n-1]
			f.leaves[n-1], f.leaves = nil, f.leaves[:n-1]
			if x.past.pruneLeaf(l); older != nil && l.old.Load() != nil {
				older.leaves = append(older.leaves, l)
			}
		default:
			return false
		}
	}
	return true
}

const releaseAtOnce = 64 // versions freed per lock acquisition

// pruneStream removes the states that no open view reads.
func (p *past) pruneStream(st *stream) {
	prune(p, &st.old, func(o *streamOld) (*atomic.Pointer[streamOld], uint64) { return &o.next, o.view })
	if o := st.old.Load(); st.gone && (o == nil || o.none) {
		p.removeDeleted(st)
	}
}

func (p *past) pruneLeaf(l *leaf) {
	prune(p, &l.old, func(o *leafOld) (*atomic.Pointer[leafOld], uint64) { return &o.next, o.view })
}

// prune removes the versions that no open view reads from a list that is ordered newest first.
// parts returns a version's next pointer and view number.
func prune[T any](p *past, at *atomic.Pointer[T], parts func(*T) (*atomic.Pointer[T], uint64)) {
	for o := at.Load(); o != nil; o = at.Load() {
		next, view := parts(o)
		above := uint64(0)
		if n := next.Load(); n != nil {
			_, above = parts(n)
		}
		if p.serves(above, view) {
			at = next
		} else {
			at.Store(next.Load())
		}
	}
}
