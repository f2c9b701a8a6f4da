package lst

import (
	"encoding/binary"
	"fmt"
)

// Snapshots (T3, T4, T5).
//
// A snapshot is a set of table frames, called pieces, and one root frame that lists them. A base
// contains the whole index. A delta contains the changes since the previous snapshot, and its root
// refers to that snapshot's root.
//
// Commits continue during a snapshot. The snapshot records its start position, and its pieces are
// then added to the writes of commits. An entry may therefore already reflect a commit after the
// start. Recovery replays from the start position, which is safe because reapplying operations in
// order gives the same state. This holds because appends carry their sequence, trim points never
// decrease, and the last put or deletion wins.
//
// Leaf frames are written before the pieces that refer to them, and the root comes last. Otherwise
// a restart might trust an incomplete index.

// Table entries.
const (
	entryKV         = 1 // klen vlen key value
	entryKVGone     = 2 // klen key
	entryStream     = 3 // id[16] trim eof leaves..., may be split over several entries
	entryStreamGone = 4 // id[16]

	leafEnd  = 0 // end of an entry's leaves
	leafRef  = 1 // number presence seg off size segs(n, {seg n bytes}...)
	leafOpen = 2 // number presence slots: more slots
	leafAll  = 3 // like leafOpen, but replaces the leaf's entries in older snapshots
)

const (
	minPieceBytes   = 4 << 10  // minimum size of a piece, except the last
	maxPieceBytes   = 32 << 10 // target size of a piece in a large write
	entryRoom       = leafMaxBytes + 128
	maxPieceSegs    = leafSlots
	snapshotDelta   = 1
	snapshotBase    = 2
	baseEvery       = 16
	baseAtMostEvery = 128
)

type pieceRef struct {
	at   pos
	size uint32
	crc  uint32
	key  []byte // first key of a base's piece, tagged
}

// rootInfo describes a snapshot.
type rootInfo struct {
	at      pos // of the root frame
	length  int // of the root frame
	claim   pos // everything before it was durable when the frame was written
	crc     uint32
	number  uint64
	base    bool
	replay  pos    // replay starts here
	floor   uint32 // no segment below it is needed
	prev    pos    // root of the predecessor, 0 for a base
	oldest  uint32 // lowest segment with a piece of this snapshot or its predecessors
	bytes   int64
	pieces  []pieceRef
	records uint64
	unixMS  int64
	next    bool // the frame says that the next segment file was made
}

// snapState is the writer's state for snapshots. The store's mu guards it.
type snapState struct {
	running   bool
	base      bool
	replay    pos
	streams   []dirtyStream
	ahead     []*stream // the next streams in order, prefetched together
	aheadMem  [skipAtOnce]*stream
	kvs       []*kvEntry
	curStream *stream // being written, from leaf curBase on
	curBase   uint64
	key       []byte // base: next key to visit
	inStreams bool   // base: key-value pairs are done
	body      []byte // body of the current piece
	bodyKey   []byte // its first key
	full      bool   // the piece ends here, regardless of its size
	sift      int    // streams before it are not in heap order yet
	siftKVs   int    // like sift, for kvs
	ended     bool   // nothing is left to be encoded
	entries   int    // estimated number of entries, including heap steps
	encoded   int    // entries encoded so far
	drivers   int    // calls of snapshotNow
	frees     int    // calls of snapshotNow that free space, and so may use the last of it
	late      bool   // the next snapshot is due
	pieces    []pieceRef
	bytes     int64

	number     uint64
	last       rootInfo // newest complete one
	synced     rootInfo // newest one known to be durable
	deltas     int
	deltaBytes int64
	baseBytes  int64
	wantBase   bool
	lastMS     int64
	taken      uint64
	needSync   bool
	rootDue    int // bytes that the root needs in the next write

	closing bool // Close is writing the snapshots; see close.go
	alone   bool // Close started this snapshot with no batch in flight
	covered pos  // a restart that ends here has nothing to replay
}

// snapDue decides whether a snapshot begins. Caller holds mu.
func (s *Store) snapDue() bool {
	if s.sinceRecords >= s.options.SnapshotRecords || s.sinceBytes >= s.options.SnapshotBytes {
		return true
	}
	// Reading the clock costs as much as the rest of an append, so do it only on every 16th write.
	if !s.options.Inline && s.ticket%16 != 0 {
		return false
	}
	now := s.options.Now().UnixMilli()
	if now < s.snapshot.lastMS {
		s.snapshot.lastMS = now // the clock was set back: count from here (LC19)
	}
	return now-s.snapshot.lastMS >= s.options.SnapshotInterval.Milliseconds()
}

// abandon cancels the running snapshot if it would need a segment below floor. Completing the
// snapshot would take space that a full disk may not have. Its entries are already marked clean, so
// the next snapshot must be a base.
func (n *snapState) abandon(floor uint32) {
	low := n.replay.seg()
	if len(n.pieces) > 0 {
		low = min(low, n.pieces[0].at.seg())
	}
	if !n.base {
		low = min(low, n.last.oldest)
	}
	if n.running && low < floor {
		n.running, n.wantBase, n.rootDue = false, true, 0
	}
}

// rootInFlight reports whether the write of the last root is still in flight. The next snapshot
// must wait for that write. Otherwise it would name an older root as its predecessor, and the last
// snapshot's changes would be lost.
func (n *snapState) rootInFlight() bool { return n.number != n.last.number }

func (s *Store) snapBegin() {
	n := &s.snapshot
	n.running, n.pieces, n.bytes = true, nil, 0
	s.index.begun = max(s.index.begun+1, 1)
	n.replay = s.applied
	n.lastMS = s.options.Now().UnixMilli()
	s.sinceRecords, s.sinceBytes = 0, 0
	n.base = n.last.at == 0 || n.wantBase || n.deltas >= baseAtMostEvery || n.deltaBytes >= 4*n.baseBytes+(64<<10) ||
		n.deltas >= baseEvery && n.deltaBytes >= n.baseBytes/2
	n.base, n.alone = n.base && !n.baseCanWait() || n.baseNow(), false
	n.streams, s.index.dirtyStreams, n.ahead = s.index.dirtyStreams, n.streams[:0], n.ahead[:0]
	n.kvs, s.index.dirtyKVs = s.index.dirtyKVs, n.kvs[:0]
	n.curStream, n.key, n.inStreams = nil, nil, false
	n.body, n.full, n.ended, n.late = n.body[:0], false, false, false
	n.entries, n.encoded = len(n.streams)+len(n.kvs), 0
	if n.base {
		// A base visits every entry and marks it clean, so it does not need the dirty lists. In a
		// base, deleted streams and keys need no entry.
		n.wantBase = false
		clear(n.streams)
		n.streams, n.kvs = n.streams[:0], n.kvs[:0]
		n.entries = s.index.streams.len() + s.index.kvs.len()
	}
	n.sift, n.siftKVs = len(n.streams)/2, len(n.kvs)/2
	n.entries += (n.sift + n.siftKVs) / siftsPerEntry
}

// nextKey returns a lower bound for the key of the next entry. Its tag is 0 for key-value pairs and
// 1 for streams.
func (n *snapState) nextKey() []byte {
	if n.inStreams {
		return append([]byte{1}, n.key...)
	}
	return append([]byte{0}, n.key...)
}

// writeEntry appends the next entry. It returns true if no entry was left.
func (s *Store) writeEntry(b []byte) ([]byte, bool) {
	n := &s.snapshot
	if n.curStream != nil {
		return s.writeStream(b, n.curStream), false
	}
	if n.base {
		return s.writeBaseEntry(b)
	}
	for len(n.kvs) > 0 {
		e := heapPop(&n.kvs, kvBefore)
		if !e.dirty {
			continue
		}
		e.dirty = false
		n.key = append(append(n.key[:0], e.key...), 0)
		if now := s.index.kvs.get([]byte(e.key)); e.gone && now != nil {
			e = now // a base may have written the newer value already: it must not be undone
		}
		if e.gone {
			b = append(b, entryKVGone)
			b = binary.AppendUvarint(b, uint64(len(e.key)))
			return append(b, e.key...), false
		}
		return appendKV(b, e), false
	}
	if !n.inStreams {
		n.inStreams, n.key = true, n.key[:0]
	}
	for {
		st := n.nextStream()
		if st == nil {
			return b, true
		}
		if !st.dirty {
			continue
		}
		st.dirty = false
		n.key = append(append(n.key[:0], st.id[:]...), 0)
		if st.gone || st.cut {
			n.rewriteStream(s.index.streams.get(st.id[:]))
			return append(append(b, entryStreamGone), st.id[:]...), false
		}
		n.curBase = st.dirtyFrom
		return s.writeStream(b, st), false
	}
}

// rewriteStream makes the snapshot write all of st after a deletion entry for its id. For a
// recreated stream, that entry also erases any part of the new stream in older snapshots. For a
// truncated stream, the entry is needed because earlier entries contain the removed records.
func (n *snapState) rewriteStream(st *stream) {
	if st == nil {
		return
	}
	for _, l := range st.list() {
		if l.ref != 0 {
			l.refDirty = true
		} else {
			l.whole = true
		}
	}
	st.dirty, st.cut = false, false
	n.curStream, n.curBase = st, 0 // the next entry
}

// skipAtOnce limits how many new streams or keys a base skips in one step, because a commit waits
// for that step.
const skipAtOnce = 8

// writeBaseEntry appends at most one entry of a base. It skips streams and keys created since the
// base began, because replay and the next delta cover them. If the base included them, it might
// never finish, because commits could create entries faster than they encode them.
func (s *Store) writeBaseEntry(b []byte) ([]byte, bool) {
	n := &s.snapshot
	if !n.inStreams {
		for range skipAtOnce {
			e := s.index.nextKV(n.key)
			if e == nil {
				n.inStreams, n.key = true, n.key[:0]
				break
			}
			n.key = append(append(n.key[:0], e.key...), 0)
			if e.born != s.index.begun {
				e.dirty, e.born = false, 0
				return appendKV(b, e), false
			}
		}
		if !n.inStreams {
			return b, false
		}
	}
	for {
		st := s.nextBaseStream()
		if st == nil {
			return b, true
		}
		n.key = append(append(n.key[:0], st.id[:]...), 0)
		if st.gone || st.born == s.index.begun {
			if len(n.ahead) == 0 {
				return b, false
			}
			continue // new, or deleted since the prefetch; replay covers both
		}
		n.curBase = 0
		st.dirty, st.cut, st.born = false, false, 0
		return s.writeStream(b, st), false
	}
}

func appendKV(b []byte, e *kvEntry) []byte {
	b = append(b, entryKV)
	b = binary.AppendUvarint(b, uint64(len(e.key)))
	b = binary.AppendUvarint(b, uint64(e.size.Load()))
	b = append(b, e.key...)
	return e.get(b)
}

// writeStream appends an entry with the leaves of st, starting at n.curBase. The size of an entry
// is limited, so the remaining leaves follow in further entries.
func (s *Store) writeStream(b []byte, st *stream) []byte {
	n := &s.snapshot
	n.curStream = nil
	if st.gone {
		// The stream was deleted while its entries were being written. A restart replays the
		// deletion.
		return append(append(b, entryStreamGone), st.id[:]...)
	}
	if st.cut { // truncated between two of its entries
		n.rewriteStream(st)
		return append(append(b, entryStreamGone), st.id[:]...)
	}
	b = append(append(b, entryStream), st.id[:]...)
	trim := st.trim.Load()
	b = binary.AppendUvarint(b, trim)
	eof := st.eof.Load()
	b = binary.AppendUvarint(b, eof)
	ls := st.list()
	_, i := findLeaf(ls, n.curBase)
	start := len(b)
	for ; i < len(ls); i++ {
		if len(b)-start > leafMaxBytes/4 {
			n.curStream, n.curBase = st, ls[i].base
			break
		}
		b = s.writeLeafEntry(b, st, ls[i], trim, eof, i == len(ls)-1)
	}
	return append(b, leafEnd)
}

func (s *Store) writeLeafEntry(b []byte, st *stream, l *leaf, trim, eof uint64, last bool) []byte {
	if l.ref != 0 {
		if !s.snapshot.base && !l.refDirty {
			return b
		}
		l.refDirty = false
		b = append(b, leafRef)
		b = binary.AppendUvarint(b, l.base>>leafShift)
		b = appendPresence(b, l.presentMap())
		b = binary.AppendUvarint(b, uint64(l.ref.seg()))
		b = binary.AppendUvarint(b, uint64(l.ref.off()))
		b = binary.AppendUvarint(b, uint64(l.refBytes))
		return appendSegs(b, l.liveSegs(trim))
	}
	m, kind := bitmap{}, byte(leafOpen)
	if s.snapshot.base || l.whole {
		m, kind = l.open.Load().presentIn(l.below(trim), l.below(eof)), leafAll
	} else {
		m = l.dirtyMap(l.below(trim), l.below(eof))
	}
	l.setClean(eof)
	l.whole = false
	if !last && !l.queued && l.live(trim) > 0 {
		s.index.queueSeal(st, l) // the stream has moved past this leaf
	}
	if m == (bitmap{}) && (kind == leafOpen || s.snapshot.base) {
		return b // a base needs only the bounds of an empty stream
	}
	b = append(b, kind)
	b = binary.AppendUvarint(b, l.base>>leafShift)
	b = appendPresence(b, m)
	return appendSlots(b, m, l.open.Load())
}

// liveSegs returns the number of live records of a leaf per segment.
func (l *leaf) liveSegs(trim uint64) []segCount {
	o := l.open.Load()
	if o == nil {
		return l.segs
	}
	return o.segs(l.below(trim), nil)
}

func appendSegs(b []byte, segs []segCount) []byte {
	n := 0
	for _, c := range segs {
		if c.n > 0 {
			n++
		}
	}
	b = binary.AppendUvarint(b, uint64(n))
	for _, c := range segs {
		if c.n > 0 {
			b = binary.AppendUvarint(b, uint64(c.seg))
			b = binary.AppendUvarint(b, uint64(c.n))
			b = binary.AppendUvarint(b, c.bytes)
		}
	}
	return b
}

// writeRoot ends the snapshot. If the root does not fit into this write, it goes into the next one.
func (s *Store) writeRoot(p *pending, limit int) {
	n := &s.snapshot
	need := frameHeadBytes + 128
	for i := range n.pieces {
		need += 32 + len(n.pieces[i].key)
	}
	if len(p.buf)+need > limit {
		// The root does not fit, so reserve space for it in the next write.
		n.rootDue = need
		return
	}
	replay, ok := s.replayFrom(p)
	if !ok {
		n.rootDue = need
		return
	}
	n.rootDue = 0
	r := &rootInfo{
		number: n.number + 1, base: n.base, replay: replay, pieces: n.pieces, bytes: n.bytes,
		records: uint64(max(s.index.records, 0)), unixMS: n.lastMS, oldest: n.pieces[0].at.seg(),
	}
	if !n.base {
		r.prev = n.last.at
		r.oldest = min(r.oldest, n.last.oldest)
	}
	r.floor = min(s.lowestLive(), r.oldest, n.replay.seg())
	r.at = p.appendFrame(kindRoot, s.durable, r.encode)
	n.number++
	n.running = false
	p.root = r
}

func (r *rootInfo) encode(b []byte) []byte {
	kind := byte(snapshotDelta)
	if r.base {
		kind = snapshotBase
	}
	b = append(b, kind)
	b = binary.AppendUvarint(b, r.number)
	b = binary.LittleEndian.AppendUint64(b, uint64(r.replay))
	b = binary.LittleEndian.AppendUint64(b, uint64(r.prev))
	b = binary.LittleEndian.AppendUint32(b, r.floor)
	b = binary.LittleEndian.AppendUint32(b, r.oldest)
	b = binary.AppendUvarint(b, uint64(r.unixMS))
	b = binary.AppendUvarint(b, r.records)
	b = binary.AppendUvarint(b, uint64(len(r.pieces)))
	for i := range r.pieces {
		p := &r.pieces[i]
		b = binary.AppendUvarint(b, uint64(p.at.seg()))
		b = binary.AppendUvarint(b, uint64(p.at.off()))
		b = binary.AppendUvarint(b, uint64(p.size))
		b = binary.LittleEndian.AppendUint32(b, p.crc)
		b = binary.AppendUvarint(b, uint64(len(p.key)))
		b = append(b, p.key...)
	}
	return b
}

func decodeRoot(body []byte, at pos) (*rootInfo, error) {
	r := reader{b: body}
	o := &rootInfo{at: at}
	switch r.byte() {
	case snapshotBase:
		o.base = true
	case snapshotDelta:
	default:
		r.bad = true
	}
	u64 := func() pos {
		if b := r.bytes(8); b != nil {
			return pos(binary.LittleEndian.Uint64(b))
		}
		return 0
	}
	u32 := func() uint32 {
		if b := r.bytes(4); b != nil {
			return binary.LittleEndian.Uint32(b)
		}
		return 0
	}
	o.number = r.uvarint()
	o.replay, o.prev, o.floor, o.oldest = u64(), u64(), u32(), u32()
	o.unixMS = int64(r.uvarint())
	o.records = r.uvarint()
	n := r.length(1 << 24)
	for i := 0; i < n && !r.bad; i++ {
		p := pieceRef{at: mkpos(uint32(r.uvarint()), int64(r.uvarint()))}
		p.size = uint32(r.uvarint())
		p.crc = u32()
		p.key = r.bytes(r.length(maxKeyBytes + 2))
		o.bytes += int64(p.size) + frameHeadBytes
		o.pieces = append(o.pieces, p)
	}
	if r.bad || r.left() != 0 || o.base != (o.prev == 0) || len(o.pieces) == 0 {
		return nil, fmt.Errorf("snapshot root does not parse")
	}
	return o, nil
}

// snapDone records a snapshot whose root is written. Caller holds mu.
func (s *Store) snapDone(r *rootInfo) {
	n := &s.snapshot
	n.last = *r
	n.last.pieces = nil
	n.taken++
	if r.replay == r.at {
		n.covered = s.applied
	}
	if r.base {
		n.baseBytes, n.deltaBytes, n.deltas = r.bytes, 0, 0
	} else {
		n.deltaBytes += r.bytes
		n.deltas++
	}
	if s.durable == s.applied {
		n.synced = n.last
	} else {
		n.needSync = true
	}
}

// snapSynced records that everything up to root r is durable. Caller holds mu.
func (s *Store) snapSynced(r rootInfo) {
	if r.at > s.snapshot.synced.at {
		s.snapshot.synced = r
	}
	if s.snapshot.last.at == r.at {
		s.snapshot.needSync = false
	}
}

// lowestLive returns the lowest segment that holds a live record, or the active segment if there is
// none. A segment with a write in flight also counts as live, because the records of that write are
// not in the index yet.
func (s *Store) lowestLive() uint32 {
	if list := *s.index.files.list.Load(); s.index.cold.Load() != nil && len(list) > 0 {
		return list[0].number // LZ3: not everything was counted yet
	}
	low := s.active.head.number
	if len(s.inflight) > 0 {
		low = min(low, s.inflight[0].seg.head.number)
	}
	low = min(low, s.applied.seg())
	for seg, v := range s.index.live {
		if v.records > 0 {
			low = min(low, seg)
		} else if v.records == 0 && seg < low {
			s.index.liveDrop(seg)
		}
	}
	return low
}
