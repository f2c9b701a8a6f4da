package lst

import (
	"bytes"
	"sync/atomic"
)

// Frozen is a View of the store at a fixed point in time. It must be closed after use.
type Frozen struct {
	View
	store *Store
}

// Frozen returns a view of the store's current state. The view contains every batch whose Commit or
// Complete has returned, and no partial batch. Later commits, trims, truncations, deletions and
// reclaims do not affect it. It may be used from any goroutine.
//
// Creating a view takes constant time and does not block commits. After a restart, Frozen first
// waits until the index is loaded.
//
// Always close the view. While it is open, the store keeps every segment that the view may read, so
// disk usage grows with every write. For each stream and key that changes, the store also keeps one
// old version in memory. Stats reports the open views as FrozenViews and their segments as
// HeldSegments. If the disk budget runs out, appends fail with ErrNoSpace until the view is closed,
// and Retention reports the reason.
//
// Once the view or the store is closed, the view's methods return ErrClosed or an empty result.
func (s *Store) Frozen() (*Frozen, error) {
	if s.index.closed.Load() {
		return nil, ErrClosed
	}
	if s.index.cold.Load() != nil {
		if err := s.loadRest(); err != nil {
			return nil, err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, ErrClosed
	}
	f := &frozen{index: s.index, hold: s.acquireHold(false), end: s.applied}
	s.index.addView(f)
	return &Frozen{View{s.index, f}, s}, nil
}

// Close releases the view's segments and memory. It may be called more than once, and concurrently
// with other methods.
func (v *Frozen) Close() error {
	s, f := v.store, v.frozen
	// Set the flag before releasing old versions. A concurrent reader checks it after reading and
	// discards its result.
	if f.closed.Swap(true) {
		return nil
	}
	s.mu.Lock()
	s.index.removeView(f)
	s.removeHold(f.hold)
	// Release the old versions in small steps, because commits need the lock too.
	for s.index.release(f) {
		s.mu.Unlock()
		s.mu.Lock()
	}
	// If other views are open, later batches do this cleanup.
	for n := len(s.index.moments.aged); n > 0 && s.index.newestView == 0; n -= forgetAtOnce {
		s.index.moments.scanReaders()
		s.index.forgetKVs(forgetAtOnce)
		s.mu.Unlock()
		s.mu.Lock()
	}
	s.mu.Unlock()
	if !s.options.Inline {
		s.wakeBackground() // there may be segments to drop
	}
	return nil
}

// frozen is the state of a frozen view.
type frozen struct {
	index  *index
	number uint64
	moment uint64 // the version of the key-value pairs
	hold   *hold
	end    pos // end of the last batch in the view
	closed atomic.Bool
	seen   [seenStreams]atomic.Pointer[stream] // recently used streams, to avoid copying them again

	// The streams and leaves that were saved while this was the newest view. Writer only.
	streams []*stream
	leaves  []*leaf
}

const seenStreams = 64

func (f *frozen) ended() bool { return f != nil && f.closed.Load() }

// streamOf returns a stream as it was when the view began, nil if there was none.
func (f *frozen) streamOf(id StreamID) (*stream, error) {
	if f.closed.Load() || f.index.closed.Load() {
		return nil, ErrClosed
	}
	place := &f.seen[0]
	if m := f.index.byID.mem.Load(); m != nil {
		place = &f.seen[m.hash(&id)%seenStreams]
	}
	if st := place.Load(); st != nil && st.id == id {
		return st, nil
	}
	st := f.find(id)
	if f.closed.Load() {
		return nil, ErrClosed
	}
	if st != nil {
		place.Store(st)
	}
	return st, nil
}

func (f *frozen) find(id StreamID) *stream {
	// Look up the live stream before searching the deleted streams. The writer adds a stream to the
	// deleted streams before removing it from the table (VW4).
	if st := f.index.byID.get(&id); st != nil {
		now := st.frozenCopy(f.number)
		switch o := st.asOf(f.number); { // after reading the live stream (VW2)
		case o == nil:
			return &now.st
		case !o.none:
			return &o.st
		}
	}
	for g := f.index.past.deleted.get(id[:]); g != nil; g = g.next {
		if o := g.st.asOf(f.number); o != nil && !o.none {
			return &o.st
		}
	}
	return nil
}

// eachStream calls fn for the streams whose id begins with prefix, in order, until it returns
// false.
func (f *frozen) eachStream(prefix []byte, fn func(StreamID) bool) {
	for from := bytes.Clone(prefix); ; {
		var next *StreamID
		first := func(st *stream) bool {
			if next == nil || bytes.Compare(st.id[:], next[:]) < 0 {
				next = &st.id
			}
			return false
		}
		f.index.streams.ascend(from, first) // before the deleted ones, as in find
		f.index.past.deleted.ascend(from, func(g *deletedStream) bool { return first(g.st) })
		if next == nil || !bytes.HasPrefix(next[:], prefix) {
			return
		}
		id := *next
		if st, err := f.streamOf(id); err != nil || st != nil && !fn(id) {
			return
		}
		from = append(append(from[:0], id[:]...), 0) // the next one
	}
}

func (f *frozen) get(id StreamID, seq uint64, dst []byte) ([]byte, error) {
	st, err := f.streamOf(id)
	if err == nil && st == nil {
		err = ErrNotFound
	}
	if err != nil {
		return dst, err
	}
	out, err := f.index.summedRecord(st, seq, dst)
	if f.closed.Load() {
		return dst, ErrClosed
	}
	return out, err
}

// view returns the number of the view for which the frozen copy st was saved.
func (st *stream) view() uint64 { return st.old.Load().view }

// hasIn reports whether slot i of l has a record. For a frozen copy of a stream, it reads the
// view's version of the leaf, and retries if the writer saves a version concurrently (VW2).
// frozenNext, presentIn and frozenSlot work the same way.
func (st *stream) hasIn(l *leaf, i int) bool {
	if !st.frozen {
		return l.has(i)
	}
	for {
		was := l.asOf(st.view())
		if has := was.has(i); l.asOf(st.view()) == was {
			return has
		}
	}
}

func (st *stream) frozenNext(l *leaf, i int) int {
	for {
		was := l.asOf(st.view())
		if next := was.next(i); l.asOf(st.view()) == was {
			return next
		}
	}
}

func (st *stream) presentIn(l *leaf) bitmap {
	if !st.frozen {
		return l.presentMap()
	}
	for {
		was := l.asOf(st.view())
		if m := was.presentMap(); l.asOf(st.view()) == was {
			return m
		}
	}
}

func (x *index) frozenSlot(st *stream, l *leaf, i int) (slot, error) {
	moving := stream{id: st.id} // leafSlot needs only the id
	for {
		was := l.asOf(st.view())
		if s, err := x.leafSlot(&moving, was, i); l.asOf(st.view()) == was {
			return s, err
		}
	}
}
