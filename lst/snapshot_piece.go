package lst

import "encoding/binary"

const maxSealsPerWrite = 128

const (
	// stepEntries is the number of snapshot entries that a small write encodes. This delays a
	// commit by a few microseconds. While a goroutine drives the snapshot (snapshotNow), a write
	// encodes a quarter of this number, and that goroutine encodes half of this number each time it
	// takes the lock. Large writes encode more, and so do all writes when the snapshot lags.
	stepEntries     = 8
	lateEntries     = 16 * stepEntries
	maxEntriesPerOp = 4 * stepEntries // for each operation of a write
	stepBytes       = 16

	siftsPerEntry = 4 // this many heap steps take about as long as one entry
)

// snapStep advances the snapshot as part of a write. The entries that it encodes take about a
// quarter as many bytes as the write, so that the snapshot finishes well before the next is due.
// The entries accumulate in memory, and a complete piece is added to p. Encoding a whole piece at
// once would hold the lock longer than any other step of a commit.
func (s *Store) snapStep(p *pending, limit, userBytes, ops int) {
	n := &s.snapshot
	if !n.running {
		if s.index.cold.Load() != nil || n.rootInFlight() || !s.snapDue() {
			return // no snapshot starts while the index is loading (LZ3)
		}
		s.snapBegin()
	}
	n.late = n.late || s.snapDue()
	bytes, entries := userBytes/4, 0
	target := s.pieceTarget(bytes)
	if userBytes > 0 { // otherwise the caller has already encoded the entries
		if n.drivers > 0 && p.off == int64(p.seg.head.dataStart) {
			return // a segment's first write is already delayed by the roll
		}
		entries = max(0, min(s.snapLag(n.part()), ops*maxEntriesPerOp))
		switch {
		case n.late:
			entries = max(entries, lateEntries)
		case n.drivers > 0: // the driver finishes the snapshot even without commits
			entries = max(entries, stepEntries/4)
		default:
			entries = max(entries, stepEntries)
		}
	}
	for {
		if n.rootDue > 0 || n.ended && len(n.body) == 0 {
			s.writeRoot(p, limit)
			return
		}
		if n.ended || n.full || len(n.body) >= target {
			if !s.writePiece(p, limit) {
				return
			}
			continue
		}
		if bytes <= 0 && entries <= 0 {
			return
		}
		before := len(n.body)
		s.encodeEntry(target)
		bytes -= max(len(n.body)-before, stepBytes) // a step of the heap takes time, too
		entries--
	}
}

// indexRoom returns the buffer space for index frames in a write with ops operations. Large writes
// get more space while a snapshot is behind schedule, because otherwise the snapshot would take
// many intervals to finish. They get no extra space if there is no spare segment, because the disk
// may be full.
func (s *Store) indexRoom(ops int) int {
	if n := &s.snapshot; !n.running || !n.late || s.spare == nil {
		return indexRoomBytes
	}
	return max(indexRoomBytes, min(ops*maxEntriesPerOp*typicalEntryBytes, lateRoomBytes))
}

const (
	typicalEntryBytes = 32 // of a stream with one record
	lateRoomBytes     = 1 << 20
)

// snapLag returns by how many entries the running snapshot is behind schedule. On schedule, the
// snapshot finishes when 1/part of its interval has passed.
func (s *Store) snapLag(part float64) int {
	n := &s.snapshot
	gone := max(float64(s.sinceRecords)/float64(s.options.SnapshotRecords),
		float64(s.sinceBytes)/float64(s.options.SnapshotBytes))
	return int(float64(n.entries)*min(1, part*gone)) - n.encoded
}

// part returns the divisor for snapLag. A snapshot normally finishes halfway through its interval.
// If a goroutine is driving it, it may finish later, which means less work per commit.
func (n *snapState) part() float64 {
	if n.drivers > 0 {
		return 1.25
	}
	return 2
}

// pieceTarget returns the size at which a piece is complete, given the number of snapshot bytes in
// the write.
func (s *Store) pieceTarget(bytes int) int {
	most := max(minPieceBytes, int(min(maxPieceBytes, s.options.MinSegmentBytes/8))) // it must fit into a segment
	if s.spare == nil && s.options.grows() {
		return most // the disk may be full, and each write is padded
	}
	return min(most, max(minPieceBytes, bytes))
}

// encodeStep encodes a few entries for a caller that then writes the piece, and
// reports whether there is something to write.
func (s *Store) encodeStep() bool {
	n := &s.snapshot
	target := s.pieceTarget(0)
	for range stepEntries / 2 {
		if !n.running || n.rootDue > 0 || n.ended || n.full || len(n.body) >= target {
			return true
		}
		s.encodeEntry(target)
	}
	return false
}

// encodeEntry adds the next entry to the current piece, or marks the snapshot as fully encoded.
func (s *Store) encodeEntry(target int) {
	n := &s.snapshot
	n.encoded++
	if !n.heaped() {
		return
	}
	fresh := len(n.body) == 0
	if !fresh && s.options.MinSegmentBytes < 4*maxPieceBytes && len(n.body)+s.nextValueBytes() > target {
		n.full = true // the piece and this entry together might not fit into a segment
		return
	}
	if fresh {
		n.bodyKey = n.nextKey()
		n.body = binary.AppendUvarint(n.body, n.number+1)
	}
	before := len(n.body)
	n.body, n.ended = s.writeEntry(n.body)
	if len(n.body) > before {
		return
	}
	if !n.ended {
		n.encoded-- // this step only skipped new streams
	}
	if fresh && (!n.ended || len(n.pieces) > 0) {
		n.body = n.body[:0] // the piece is empty, so the previous one may be the last
	}
}

// writePiece adds the current piece to p as a table frame. It returns false if the piece does not
// fit.
func (s *Store) writePiece(p *pending, limit int) bool {
	n := &s.snapshot
	if len(p.buf)+frameHeadBytes+len(n.body) > limit {
		return false
	}
	at := p.appendFrame(kindTable, s.durable, func(b []byte) []byte { return append(b, n.body...) })
	start := at.off() - p.off
	n.pieces = append(n.pieces, pieceRef{
		at: at, size: uint32(len(n.body)), crc: binary.LittleEndian.Uint32(p.buf[start+16:]), key: n.bodyKey,
	})
	n.bytes += int64(len(n.body) + frameHeadBytes)
	n.body, n.full = n.body[:0], false
	return true
}

// nextValueBytes estimates the size of the next entry if it is a key-value pair.
func (s *Store) nextValueBytes() int {
	n := &s.snapshot
	if n.inStreams || n.curStream != nil {
		return 0
	}
	var e *kvEntry
	if n.base {
		e = s.index.nextKV(n.key)
	} else if len(n.kvs) > 0 {
		e = s.index.kvs.get([]byte(n.kvs[0].key))
	}
	if e == nil || e.gone {
		return 0
	}
	return len(e.key) + int(e.size.Load())
}

// heaped does a few steps of building the delta's heaps, and reports whether they are complete.
func (n *snapState) heaped() bool {
	for range siftsPerEntry {
		switch {
		case n.siftKVs > 0:
			n.siftKVs--
			siftDown(n.kvs, n.siftKVs, kvBefore)
		case n.sift > 0:
			n.sift--
			siftDown(n.streams, n.sift, streamBefore)
		default:
			return true
		}
	}
	return false
}

// addIndexFrames adds index frames to a write: first a snapshot piece, then finished leaves. A
// piece refers only to leaves of earlier writes, so children always precede their parents (T3).
func (s *Store) addIndexFrames(p *pending, userBytes, ops int) {
	block := int(p.seg.head.block)
	most := (cap(p.buf)-bufferAlign)&^(block-1) - block // a frame may move to the next block
	limit := min(most, int(s.indexFrameLimit(s.snapshot.frees > 0)))
	if s.contents.ready(p.pos()) && len(p.buf)+frameHeadBytes+len(s.contents.due) <= limit {
		p.appendFrame(kindContents, s.durable, func(b []byte) []byte { return append(b, s.contents.due...) })
		s.contents.due = s.contents.due[:0]
	}
	s.snapStep(p, limit, userBytes, ops)
	limit = min(most, int(s.indexFrameLimit(false))) // a base snapshot does not need leaf frames
	// Each record can fill at most one leaf. A write needs more leaf frames than records only to
	// catch up on a backlog.
	for seals := min(maxSealsPerWrite, 8+2*ops); len(s.index.seal) > 0 && seals > 0 &&
		len(p.buf)+frameHeadBytes+leafMaxBytes <= limit; seals-- {
		it := s.index.seal[0]
		s.index.seal[0] = sealItem{}
		s.index.seal = s.index.seal[1:]
		s.sealInto(p, it)
	}
}

const leafMaxBytes = 16 + 10 + 33 + leafSlots*15

func (s *Store) sealInto(p *pending, it sealItem) {
	l := it.l
	if s.index.newestView != 0 && l.below(it.st.trim.Load()) > 0 && it.st.old.Load() != nil {
		s.index.saveLeaf(it.st, l) // the frame will omit the trimmed records
	}
	o := l.open.Load()
	var all [leafSlots]slot
	var present, m bitmap
	if o != nil && !it.st.gone {
		present = o.copyTo(&all)
		m = present.minus(bitmap{}.upTo(l.below(it.st.trim.Load())))
	}
	if m == (bitmap{}) {
		l.queued = false
		return
	}
	at := p.appendFrame(kindLeaf, s.durable, func(b []byte) []byte { return appendLeaf(b, it.st.id, l, m, &all) })
	n := int(p.pos()-at) - frameHeadBytes
	l.ref, l.refBytes, l.refDirty = at, uint32(n), true
	l.setClean(it.st.eof.Load())
	l.whole = false
	s.index.touch(it.st, l.base)
	p.seals = append(p.seals,
		pendingSeal{it: it, at: at, bytes: n, data: s.index.slots.compact(o, &all), present: present})
}
