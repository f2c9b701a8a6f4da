package lst

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"runtime"
	"sync"
)

// View reads a store. Its methods may be called from any goroutine. They take no lock and never
// block the writer. Each call sees every batch whose Commit or Complete returned before the call
// began. Two calls may see different states.
//
// Reading a record that fails its checksum returns a *Corruption, never ErrNotFound.
//
// After a restart, each stream or key is loaded from the snapshot on first use. The Streams and KVs
// methods load all remaining streams and keys. If loading finds damage, the store stops and Err
// returns the error. Methods that have no error result may then return incomplete results. After
// Close, all methods return ErrClosed or an empty result.
//
// Store.Frozen returns a View whose calls all see the same state.
type View struct {
	index  *index
	frozen *frozen // nil: each call sees the newest state
}

// Err returns an error if loading the index has failed, and ErrClosed after Close. Stat, Has,
// Extents, Streams and KVs have no error result, so check Err before you conclude from their
// results that something is absent.
func (v View) Err() error {
	if c := v.index.cold.Load(); c != nil {
		if p := c.err.Load(); p != nil {
			return *p
		}
	}
	if v.index.closed.Load() || v.frozen.ended() {
		return ErrClosed
	}
	return nil
}

// streamOf finds a stream, as the view sees it.
func (v View) streamOf(id StreamID) (*stream, error) {
	if v.frozen != nil {
		return v.frozen.streamOf(id)
	}
	return v.index.streamOf(id)
}

// Extent is a range of sequences [From, To) whose records are all present.
type Extent struct{ From, To uint64 }

// Stat describes a stream.
type Stat struct {
	Trim       uint64 // sequences below it are trimmed
	First      uint64 // lowest present sequence; EOF if there is none
	Contiguous uint64 // end of the run of present sequences that begins at First
	EOF        uint64 // highest sequence ever appended, plus one
	Count      uint64 // number of records present
	Bytes      uint64 // total payload of those records
}

// has reports whether seq is present, by the index alone.
func (st *stream) has(seq uint64) bool {
	if seq < st.trim.Load() || seq >= st.eof.Load() {
		return false
	}
	l, _ := findLeaf(st.list(), seq)
	return l != nil && st.hasIn(l, int(seq&(leafSlots-1)))
}

// slotOf returns the position of a record.
func (x *index) slotOf(st *stream, seq uint64) (slot, error) {
	s, err := slot{}, error(ErrNotFound)
	if seq >= st.trim.Load() && seq < st.eof.Load() {
		if l, _ := findLeaf(st.list(), seq); l != nil {
			if s, err = x.leafSlot(st, l, int(seq&(leafSlots-1))); err == nil && s.at == 0 {
				err = ErrNotFound
			}
		}
	}
	// Check the trim point last, because a trim moves it before removing leaves and files.
	if err != nil && seq < st.trim.Load() {
		err = ErrTrimmed
	}
	return s, err
}

func (x *index) leafSlot(st *stream, l *leaf, i int) (slot, error) {
	if st.frozen {
		return x.frozenSlot(st, l, i)
	}
	for {
		if o := l.open.Load(); o != nil {
			return o.get(i), nil
		}
		sealed := l.sealed.Load()
		d, err := x.slotsOf(st.id, l, sealed)
		if err == nil {
			return d.get(i), nil
		}
		if !l.has(i) {
			return slot{}, nil // a hole needs no frame; see deadSlots
		}
		// The frame may have been dropped because the leaf changed and has a new frame.
		if !errors.Is(err, errDropped) || l.open.Load() == nil && l.sealed.Load() == sealed {
			return slot{}, x.dropped(err, sealed.at)
		}
	}
}

// dropped translates the internal errDropped into the error for the caller, given the position of
// the frame or record.
func (x *index) dropped(err error, at pos) error {
	switch {
	case !errors.Is(err, errDropped):
		return err
	case x.attached:
		return fmt.Errorf("%w: segment %s was dropped after this reader's last Refresh", ErrTrimmed,
			segmentName(at.seg()))
	}
	return fmt.Errorf("lst: segment %s is gone although the index needs it", segmentName(at.seg()))
}

// Get appends the payload of record seq to dst. It returns ErrNotFound if the record is absent,
// ErrTrimmed if it was trimmed, and a *Corruption if it is damaged. On error, dst is returned
// unchanged. Get changes no byte behind the slice that it returns.
func (v View) Get(id StreamID, seq uint64, dst []byte) ([]byte, error) {
	if len(dst) == cap(dst) {
		out, err := v.summed(id, seq, dst)
		if err != nil {
			return dst, err
		}
		return append(out[:len(dst)], out[len(dst)+recordCRCBytes:]...), nil
	}
	buf := spareBuffers.Get().(*[]byte)
	defer spareBuffers.Put(buf)
	out, err := v.summed(id, seq, (*buf)[:0])
	if err != nil {
		return dst, err
	}
	*buf = out
	return append(dst, out[recordCRCBytes:]...), nil
}

// spareBuffers hold a result until it is certain. The spare capacity of the caller's slice cannot,
// because it may hold the results of other calls.
var spareBuffers = sync.Pool{New: func() any { return new([]byte) }}

// summed is like Get, but leaves the checksum before the payload, and uses dst as scratch space.
func (v View) summed(id StreamID, seq uint64, dst []byte) ([]byte, error) {
	if v.frozen != nil {
		return v.frozen.get(id, seq, dst)
	}
	for {
		st, err := v.index.streamOf(id)
		if err != nil {
			return dst, err
		}
		if st == nil {
			return dst, ErrNotFound
		}
		out, err := v.index.summedRecord(st, seq, dst)
		if err == nil {
			return out, nil
		}
		// The stream may have been deleted and recreated in the meantime.
		if now, _ := v.index.streamOf(id); now == st {
			return dst, err
		}
	}
}

// summedRecord appends the checksum and the payload of record seq of st to dst.
func (x *index) summedRecord(st *stream, seq uint64, dst []byte) ([]byte, error) {
	for try := 0; ; try++ {
		s, err := x.slotOf(st, seq)
		if err != nil {
			return dst, err
		}
		out, err := x.readRecord(st.id, seq, s, dst)
		if err == nil {
			return out, nil
		}
		// Retry if the segment was dropped between the lookup and the read. The index now shows the
		// record as trimmed or replaced.
		if !errors.Is(err, errDropped) || x.attached || try == 3 {
			return dst, x.dropped(err, s.at)
		}
	}
}

// Locate returns the location of a record's payload. It reads only the index.
func (v View) Locate(id StreamID, seq uint64) (Location, error) {
	st, err := v.streamOf(id)
	if err != nil {
		return Location{}, err
	}
	if st == nil {
		return Location{}, ErrNotFound
	}
	s, err := v.index.slotOf(st, seq)
	if err != nil {
		return Location{}, err
	}
	return Location{Segment: s.at.seg(), Offset: s.at.off(), Length: int(s.n)}, nil
}

// Has reports whether record seq is present. It reads only the index.
func (v View) Has(id StreamID, seq uint64) bool {
	for {
		st, _ := v.streamOf(id)
		if st == nil || st.has(seq) {
			return st != nil && !v.frozen.ended()
		}
		if st.frozen || v.index.find(&id) == st {
			return false
		}
	}
}

// Stat returns the bounds and size of a stream. All values are from the same point in time. If the
// stream does not exist, ok is false.
func (v View) Stat(id StreamID) (s Stat, ok bool) {
	for {
		st, _ := v.streamOf(id)
		if st == nil {
			return Stat{}, false
		}
		ver := st.ver.Load()
		if ver&1 != 0 {
			runtime.Gosched()
			continue
		}
		s = Stat{
			Trim: st.trim.Load(), First: st.low.Load(), Contiguous: st.contig(),
			EOF: st.eof.Load(), Count: st.count(), Bytes: st.bytes.Load(),
		}
		// An empty stream may have been deleted and recreated since the lookup.
		if st.ver.Load() == ver && (s.Count > 0 || st.frozen || v.index.find(&id) == st) {
			return s, true
		}
	}
}

// extentTries is the maximum number of attempts that Extents makes while commits are adding records
// to holes.
const extentTries = 8

// Extents appends the stream's extents to dst, in ascending order. It reads only the index. The
// result normally reflects a single point in time. Extents retries if a concurrent commit fills a
// hole in the stream. If that keeps happening, Extents stops retrying, and the result may omit some
// of the newly committed records.
func (v View) Extents(id StreamID, dst []Extent) []Extent {
	var few [8]Extent
	found := few[:0] // not dst, because a retry may find fewer
	for try := 1; ; try++ {
		st, _ := v.streamOf(id)
		if st == nil {
			return dst
		}
		inner := st.inner.Load()
		trim, eof, ls := st.bounds()
		found = found[:0]
		for _, l := range ls {
			found = l.extents(st.presentIn(l), trim, eof, found)
		}
		if v.frozen.ended() {
			return dst
		}
		same := st.inner.Load() == inner && (len(found) > 0 || st.frozen || v.index.find(&id) == st)
		if same || try == extentTries {
			return append(dst, found...)
		}
	}
}

// extents appends the runs of present sequences in [from, to), given the leaf's presence bitmap m.
// dst contains the runs of the preceding leaves.
func (l *leaf) extents(m bitmap, from, to uint64, dst []Extent) []Extent {
	m = m.below(l.below(to))
	for i := m.next(l.below(from)); i < leafSlots; {
		end := m.nextClear(i)
		e := Extent{l.base + uint64(i), l.base + uint64(end)}
		if k := len(dst); k > 0 && dst[k-1].To == e.From {
			dst[k-1].To = e.To
		} else {
			dst = append(dst, e)
		}
		i = m.next(end)
	}
	return dst
}

// Streams calls fn for every stream whose id begins with prefix, in id order, until fn returns
// false. Streams that are created or deleted during the call may or may not be listed.
func (v View) Streams(prefix []byte, fn func(StreamID) bool) {
	if v.index.loadAll() != nil {
		return
	}
	if v.frozen != nil {
		v.frozen.eachStream(prefix, fn)
		return
	}
	v.index.streams.ascend(prefix, func(st *stream) bool {
		return bytes.HasPrefix(st.id[:], prefix) && fn(st.id)
	})
}

// GetKV appends the value of key to dst. It returns ErrNotFound if the key has no value.
func (v View) GetKV(key, dst []byte) ([]byte, error) {
	e, err := v.index.kvOf(key)
	if err != nil {
		return dst, err
	}
	if e == nil {
		return dst, ErrNotFound
	}
	moment := uint64(math.MaxUint64)
	if v.frozen != nil {
		moment = v.frozen.moment
	}
	var small [128]byte
	value := small[:0]
	if size := e.size.Load(); size != kvAbsent && int(size) > len(small) {
		buf := spareBuffers.Get().(*[]byte)
		defer spareBuffers.Put(buf)
		*buf = grow((*buf)[:0], int(size))
		value = (*buf)[:0]
	}
	value, ok := e.at(moment, value) // a retry may find a shorter value
	if v.frozen.ended() {
		return dst, ErrClosed
	}
	if !ok {
		return dst, ErrNotFound
	}
	return append(dst, value...), nil
}

// KVRange is like KVs, but visits the keys in [from, to). A nil upper bound means no limit.
func (v View) KVRange(from, to []byte, fn func(key, value []byte) bool) {
	v.keyValues(from, func(key []byte) bool { return to == nil || bytes.Compare(key, to) < 0 }, fn)
}

// KVs calls fn for every key that begins with prefix, in key order, until fn returns false. The key
// and value slices are valid only until fn returns. All pairs are from the same point in time,
// however long fn takes, so KVs never sees part of a batch.
func (v View) KVs(prefix []byte, fn func(key, value []byte) bool) {
	v.keyValues(prefix, func(key []byte) bool { return bytes.HasPrefix(key, prefix) }, fn)
}

func (v View) keyValues(from []byte, within func(key []byte) bool, fn func(key, value []byte) bool) {
	if v.index.loadAll() != nil {
		return
	}
	var moment uint64
	if v.frozen != nil {
		moment = v.frozen.moment
	} else {
		var place int
		moment, place = v.index.moments.enter()
		defer v.index.moments.leave(place)
	}
	var key, buf []byte
	v.index.kvs.ascend(from, func(e *kvEntry) bool {
		if key = append(key[:0], e.key...); !within(key) {
			return false
		}
		var ok bool
		buf, ok = e.at(moment, buf[:0])
		if v.frozen.ended() {
			return false
		}
		return !ok || fn(key, buf)
	})
}

// Iterator iterates over a range of a stream. It is not safe for concurrent use. If the stream is
// deleted and recreated, the iterator does not switch to the new stream.
type Iterator struct {
	view     View
	id       StreamID
	stream   *stream
	next, to uint64
	seq      uint64
	value    []byte
	buf      []byte
	run      [][]byte // see NextRun
	window   []byte   // bytes of the file from windowAt on, read ahead
	windowAt pos
	back     bool
	ahead    prefetcher
	leaf     *leaf
	nodes    int
	err      error

	started    bool      // it has read a record
	windowUsed int       // bytes that the window has served
	plan       *readPlan // nil until it is needed
}

// Range returns an iterator over the stream's records in [from, to). The iterator skips holes;
// compare successive values of Seq to detect them. Each call to Next returns the lowest remaining
// record that is present at the time of the call, even during concurrent commits and trims. An
// unreadable record is never skipped: it ends the iteration with an error.
func (v View) Range(id StreamID, from, to uint64) *Iterator {
	st, err := v.streamOf(id)
	return &Iterator{view: v, id: id, stream: st, next: from, to: to, err: err}
}

// Next advances to the next record. It returns false at the end of the range or after an error.
func (it *Iterator) Next() bool {
	if it.stream == nil && it.err == nil {
		it.stream, it.err = it.view.streamOf(it.id) // the stream may have been created since
	}
	if it.err != nil || it.stream == nil {
		return false
	}
	for it.next < it.to {
		ver := it.stream.ver.Load()
		seq, ok := it.find()
		if !ok {
			break
		}
		if it.read(seq, ver) {
			if it.view.frozen.ended() {
				it.err = ErrClosed // the record may be newer than the view
				return false
			}
			if it.seq = seq; it.back {
				it.to = seq
			} else {
				it.next = seq + 1
			}
			return true
		}
		if it.err != nil {
			break
		}
	}
	it.releasePlan()
	return false
}

const readAhead = 64 << 10

// slot returns a record's position. It caches the leaf, which covers up to 256 consecutive records.
func (it *Iterator) slot(seq uint64) (slot, error) {
	base := seq &^ (leafSlots - 1)
	if it.leaf == nil || it.leaf.base != base {
		it.leaf, _ = findLeaf(it.stream.list(), seq)
		it.nodes++
	}
	if it.leaf == nil {
		return slot{}, ErrNotFound
	}
	s, err := it.view.index.leafSlot(it.stream, it.leaf, int(seq&(leafSlots-1)))
	if err == nil && s.at == 0 {
		err = ErrNotFound
	}
	return s, err
}

// IndexNodes returns the number of index nodes that the iterator has read so far. Iterating over a
// range of 64 records reads at most two index nodes.
func (it *Iterator) IndexNodes() int { return it.nodes }

// read loads record seq. ver is the stream's version from before the record was found. If read
// returns false without an error, the record has since been trimmed or truncated, and the caller
// should try the next one.
func (it *Iterator) read(seq uint64, ver uint32) bool {
	x := it.view.index
	if x.closed.Load() {
		it.err = ErrClosed
		return false
	}
	s, err := it.slot(seq)
	if err == nil {
		if f := x.files.get(s.at.seg()); f != nil {
			raw := it.buffered(seq, s.at-recordCRCBytes, int(s.n)+recordCRCBytes)
			if raw != nil && recordOK(raw, s.at, f.salt(), it.id, seq) {
				it.value, it.started = raw[recordCRCBytes:], true
				return true
			}
		}
	}
	it.started = true
	it.buf, err = x.summedRecord(it.stream, seq, it.buf[:0])
	it.value = it.buf[min(recordCRCBytes, len(it.buf)):]
	// Only the index can show that a record was trimmed or truncated. Treating a missing file as a
	// trim would silently skip records. If a record was absent and is now present, it was truncated
	// and appended again, and ver has changed.
	again := errors.Is(err, ErrNotFound) && it.stream.ver.Load() != ver
	if err != nil && !again && it.stream.has(seq) {
		it.err = err
	}
	return err == nil
}

// Seq returns the sequence of the current record.
func (it *Iterator) Seq() uint64 { return it.seq }

// Value returns the payload of the current record. The slice is valid until the next call to Next.
func (it *Iterator) Value() []byte { return it.value }

// Err returns the error that ended the iteration, or nil if the iterator reached the end.
func (it *Iterator) Err() error { return it.err }
