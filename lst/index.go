package lst

import (
	"encoding/binary"
	"sync"
	"sync/atomic"
)

type segLive struct {
	records int64
	bytes   int64
}

// index is the in-memory index. Reading needs no lock; all methods below that
// change it are called by one goroutine at a time.
type index struct {
	streams  trie[stream]
	byID     streamTable // the same streams
	kvs      trie[kvEntry]
	moments  moments // versions of kvs
	files    *fileSet
	cache    *tailCache
	attached bool                          // belongs to a Reader, so a writer may drop the files
	derived  bool                          // byID lacks the streams shared with older indexes; see derivation
	lock     sync.Locker                   // excludes the writer; readers take it for cold state only
	cold     atomic.Pointer[coldState]     // the part that is not loaded yet after a restart
	closed   *atomic.Bool                  // shared by all indexes of a Reader
	waiting  atomic.Int32                  // calls of Wait
	wakeup   atomic.Pointer[chan struct{}] // closed to wake the calls of Wait

	past past // old versions for frozen views

	newestView   uint64              // number of the newest frozen view that is open, 0 for none
	begun        uint32              // snapshots started by this process; skips 0 on overflow
	live         map[uint32]*segLive // records that are not trimmed, per segment
	liveSeg      uint32              // the segment that liveLast caches
	liveLast     *segLive
	records      int64
	bytes        int64
	kvBytes      int64 // keys and values
	dirtyStreams []dirtyStream
	dirtyKVs     []*kvEntry
	seal         []sealItem
	sealMem      []sealItem // backing array of seal
	slab         []leaf
	lists        [][]*leaf // see publishLeaves
	slots        slotArena
	sealedSlab   []sealedLeaf
	cached       []*sealedLeaf // leaves whose slots are in memory, oldest first
	cachedBytes  int
	loaded       *loadedLeaves
	broken       error // a record could not be indexed, because its leaf is damaged
	damage       error // first index damage found by a trim; the segment stays pinned
}

type sealItem struct {
	st *stream
	l  *leaf
}

func newIndex(files *fileSet, cache *tailCache) *index {
	x := &index{files: files, cache: cache, live: map[uint32]*segLive{}, lock: &sync.Mutex{}, closed: new(atomic.Bool)}
	x.loaded = new(loadedLeaves)
	bell := make(chan struct{})
	x.wakeup.Store(&bell)
	return x
}

func (x *index) liveAdd(seg uint32, records, bytes int64) {
	v := x.liveLast
	if v == nil || x.liveSeg != seg {
		if v = x.live[seg]; v == nil {
			v = new(segLive)
			x.live[seg] = v
		}
		x.liveSeg, x.liveLast = seg, v
	}
	v.records += records
	v.bytes += bytes
	x.records += records
	x.bytes += bytes
}

// liveDrop forgets the counts of a segment.
func (x *index) liveDrop(seg uint32) {
	delete(x.live, seg)
	if x.liveSeg == seg {
		x.liveLast = nil
	}
}

// find returns the stream with this id, or nil. It loads nothing.
func (x *index) find(id *StreamID) *stream {
	st := x.byID.get(id)
	if st == nil && x.derived {
		return x.streams.get(id[:])
	}
	return st
}

func (x *index) stream(id StreamID) *stream {
	st := x.byID.get(&id)
	if st == nil {
		st = &stream{id: id}
		x.publish(st)
	}
	return st
}

// publish makes a stream visible.
func (x *index) publish(st *stream) {
	x.byID.put(st)
	x.streams.put(st.id[:], st)
}

func (x *index) forget(id StreamID) {
	x.byID.del(&id)
	x.streams.del(id[:])
}

// touch records that the leaf that begins at sequence base, or the stream itself, has changed.
func (x *index) touch(st *stream, base uint64) {
	if !st.dirty || base < st.dirtyFrom {
		st.dirtyFrom = base
	}
	if !st.dirty {
		st.dirty = true
		x.dirtyStreams = append(x.dirtyStreams, dirtyStream{binary.BigEndian.Uint64(st.id[:]), st})
	}
}

func (x *index) touchKV(e *kvEntry) {
	if !e.dirty {
		e.dirty = true
		x.dirtyKVs = append(x.dirtyKVs, e)
	}
}

// newLeaf creates a leaf for records in segment seg or later. prev is the preceding leaf. If seg is
// 0, the leaf has no slots yet.
func (x *index) newLeaf(base uint64, seg uint32, prev *leaf) *leaf {
	if len(x.slab) == 0 {
		n := 16
		if seg == 0 {
			n = 64 // a restart loads many
		}
		x.slab = make([]leaf, n)
	}
	l := &x.slab[0]
	x.slab = x.slab[1:]
	l.base = base
	if seg == 0 {
		return l
	}
	n := 0
	if prev != nil {
		if o := prev.open.Load(); o == nil || len(o.cells) > leafSlots/2 {
			n = leafSlots // this leaf will probably fill up too
		}
	}
	l.open.Store(x.slots.make(n, seg))
	return l
}

// leafFor finds or creates the leaf for seq. seg is the record's segment, or 0 if unknown.
func (x *index) leafFor(st *stream, seq uint64, seg uint32) *leaf {
	ls := st.list()
	l, i := findLeaf(ls, seq)
	if l != nil {
		return l
	}
	var prev *leaf
	if i > 0 {
		prev = ls[i-1]
	}
	l = x.newLeaf(seq&^(leafSlots-1), seg, prev)
	if i == len(ls) {
		// Readers of the old slice never look beyond its length, so sharing the
		// array is safe.
		ls = append(ls, l)
	} else {
		ls = append(append(append(make([]*leaf, 0, len(ls)+8), ls[:i]...), l), ls[i:]...)
	}
	x.publishLeaves(st, ls)
	return l
}

// publishLeaves replaces the list of a stream's leaves. Readers need a pointer to the list, and
// those are allocated in bulk. They must not lie in the leaves: each leaf that fills a hole makes
// a copy of the list, and would keep that copy alive.
func (x *index) publishLeaves(st *stream, ls []*leaf) {
	if len(x.lists) == 0 {
		x.lists = make([][]*leaf, 32)
	}
	x.lists[0] = ls
	st.leaves.Store(&x.lists[0])
	x.lists = x.lists[1:]
}

// add makes a record visible. A record below the trim point is ignored; a record that is already
// present is kept unless the replace flag is set.
func (x *index) add(st *stream, seq uint64, s slot, replace bool) {
	if run := st.run; run != nil && seq == st.eof.Load() && s.at.seg()-st.runSeg <= cellReach {
		run[seq&(leafSlots-1)].Store(cellOf(s, s.at.seg()-st.runSeg))
		x.grew(st, seq, 1, s.at.seg(), uint64(s.n))
		return
	}
	if x.newestView != 0 {
		x.saveStream(st)
	}
	if seq < st.trim.Load() {
		return
	}
	l := st.tail
	if l == nil || l.base != seq&^(leafSlots-1) {
		l = x.leafFor(st, seq, s.at.seg())
		st.tail = l
	}
	i := int(seq & (leafSlots - 1))
	was := l.has(i)
	if was && !replace {
		return
	}
	if l.open.Load() == nil && x.reopen(st, l) == nil {
		return
	}
	if x.newestView != 0 && seq < st.eof.Load() {
		x.saveLeaf(st, l)
	}
	o := l.open.Load()
	if l.ref != 0 {
		// The leaf frame that is being written has the leaf's old contents.
		l.ref, l.refDirty, l.queued, l.whole = 0, false, false, true
	}
	count, contig := st.count(), st.contig()
	if seq < st.eof.Load() {
		st.inner.Add(1) // before storing the slot; see stream.after
	}
	st.ver.Add(1)
	if was {
		old := o.get(i)
		x.liveAdd(old.at.seg(), -1, -int64(old.n))
		st.bytes.Add(-uint64(old.n))
		o = x.slots.grown(o, leafSlots, s.at.seg()) // readers of the old slots keep a matching pair
		o.set(i, s)
		l.open.Store(o)
	} else {
		if c := x.slots.put(o, i, s); c != o {
			o = c
			l.open.Store(o)
		}
		st.noteAdded(seq, count, contig)
	}
	l.dirty.set(i)
	x.liveAdd(s.at.seg(), 1, int64(s.n))
	st.bytes.Add(uint64(s.n))
	st.ver.Add(1)
	x.touch(st, l.base)
	if !l.queued && (i == leafSlots-1 || o.has(0)) && o.has(leafSlots-1) && o.nextClear(o.next(0)) == leafSlots {
		x.queueSeal(st, l)
	}
	st.findRun()
}

// grew accounts for n records in segment seg whose cells were just stored in st.run. seq is their
// first sequence, which equals the stream's EOF, and bytes is their total payload.
func (x *index) grew(st *stream, seq uint64, n int, seg uint32, bytes uint64) {
	if x.newestView != 0 {
		x.saveStream(st)
	}
	ver := st.ver.Load()
	st.ver.Store(ver + 1)
	st.bytes.Store(st.bytes.Load() + bytes)
	st.eof.Store(seq + uint64(n))
	st.ver.Store(ver + 2)
	x.liveAdd(seg, int64(n), int64(bytes))
	x.touch(st, seq&^(leafSlots-1))
	if (seq+uint64(n))&(leafSlots-1) == 0 {
		// The last slot is filled. Seal the leaf if it has no holes.
		ls := st.list()
		l := ls[len(ls)-1]
		o := l.open.Load()
		if st.holes.Load() == 0 && st.low.Load() <= l.base || o.nextClear(o.next(0)) == leafSlots {
			x.queueSeal(st, l)
		}
		st.findRun()
	}
}

// applyBatch makes the operations of a batch visible. It takes the frame body and its position.
// Consecutive appends at the end of a stream are applied together.
func (x *index) applyBatch(ops []batchOp, body []byte, at pos) {
	for i := 0; i < len(ops); {
		op := &ops[i]
		if op.code == opAppendNext && op.st == nil {
			op.st = ops[i-1].st // created by the previous operation
		}
		st := op.st
		// Use a slice, because the nil check of an array pointer reads the first cell, which is one
		// more cache miss.
		var run []atomic.Uint64
		if op.code <= opAppendNext && st != nil && st.run != nil {
			run = st.run[:]
		}
		if run == nil || op.seq != st.eof.Load() || at.seg()-st.runSeg > cellReach {
			if op.code == opAppendNext && st != nil {
				i += x.fillHole(st, ops[i:], at)
				ops[i].st = st
			}
			x.apply(&ops[i], body, at)
			i++
			continue
		}
		delta, first, bytes := at.seg()-st.runSeg, i, uint64(0)
		k := int(op.seq & (leafSlots - 1))
		for {
			run[k].Store(cellOf(slot{at + pos(op.off), uint32(op.n)}, delta))
			bytes += uint64(op.n)
			i, k = i+1, k+1
			if i == len(ops) || ops[i].code != opAppendNext || k == leafSlots {
				break
			}
			op = &ops[i]
		}
		x.grew(st, ops[first].seq, i-first, at.seg(), bytes)
	}
	if x.moments.open {
		x.endKVs()
	}
}

func (x *index) queueSeal(st *stream, l *leaf) {
	l.queued = true
	st.run = nil
	if len(x.seal) == 0 {
		x.seal = x.sealMem[:0] // the queue is empty, so reuse its array from the start
	}
	x.seal = append(x.seal, sealItem{st, l})
	if cap(x.seal) > cap(x.sealMem) {
		x.sealMem = x.seal
	}
}

// reopen brings a sealed leaf back into memory to change it.
func (x *index) reopen(st *stream, l *leaf) *openSlots {
	if x.newestView != 0 {
		x.saveLeaf(st, l)
	}
	d, err := x.changeable(st, l)
	if err != nil {
		x.broken = err
		return nil
	}
	o := x.slots.grown(d, leafSlots, d.base)
	l.open.Store(o)
	l.ref, l.refDirty, l.segs, l.queued, l.whole = 0, false, nil, false, true
	return o
}

func (x *index) noteDamage(err error) {
	if x.damage == nil {
		x.damage = err
	}
}

// trimTo moves the trim point of st and removes the records below it.
func (x *index) trimTo(st *stream, before uint64) {
	old := st.trim.Load()
	if before <= old && old != 0 {
		return
	}
	if x.newestView != 0 {
		x.saveStream(st)
	}
	st.ver.Add(1)
	defer st.ver.Add(1)
	x.touch(st, before&^(leafSlots-1))
	count, contig := st.count(), st.contig()
	ls := st.list()
	drop := 0
	for ; drop < len(ls) && ls[drop].base+leafSlots <= before; drop++ {
		count -= x.forgetLeaf(st, ls[drop])
	}
	if drop < len(ls) && ls[drop].base < before {
		count -= x.trimLeaf(st, ls[drop], max(old, ls[drop].base), before)
	}
	st.trim.Store(before)
	if drop > 0 {
		rest := ls[drop:]
		st.leaves.Store(&rest)
		st.tail = nil
	}
	if st.eof.Load() < before {
		st.eof.Store(before)
	}
	st.resetEnds(count, contig)
	st.findRun()
}

// forgetLeaf takes a whole leaf out of the live counts and the stream's bytes, and
// returns how many records it had.
func (x *index) forgetLeaf(st *stream, l *leaf) (n uint64) {
	for _, c := range l.liveSegs(st.trim.Load()) {
		x.liveAdd(c.seg, -int64(c.n), -int64(c.bytes))
		st.bytes.Add(-c.bytes)
		n += uint64(c.n)
	}
	l.segs, l.queued = nil, true
	return n
}

// trimLeaf is like forgetLeaf for the sequences [from, to). If the leaf's frame is unreadable, it
// records the damage, and the leaf keeps pinning its segments, which is safe.
func (x *index) trimLeaf(st *stream, l *leaf, from, to uint64) (n uint64) {
	one := func(i int, s slot) {
		if seq := l.base + uint64(i); seq < from || seq >= to {
			return
		}
		x.liveAdd(s.at.seg(), -1, -int64(s.n))
		st.bytes.Add(-uint64(s.n))
		n++
		for k := range l.segs {
			if l.segs[k].seg == s.at.seg() {
				l.segs[k].n--
				l.segs[k].bytes -= uint64(s.n)
			}
		}
	}
	if o := l.open.Load(); o != nil {
		o.all(one)
		l.refDirty = l.ref != 0
		return n
	}
	d, err := x.changeable(st, l)
	if err != nil {
		x.noteDamage(err)
		return 0
	}
	d.all(one)
	l.refDirty = true
	return n
}

// upTo returns the bitmap of the slots below i.
func (bitmap) upTo(i int) bitmap {
	all := bitmap{}
	for w := range all {
		all[w] = ^uint64(0)
	}
	return all.below(i)
}

func (x *index) dropStream(st *stream) {
	// Remove the stream from the table first. Otherwise readers could see the stream as empty,
	// although it never was. Do this only if the table holds this stream; a stream that a restart
	// is still building is not in the table.
	if x.byID.get(&st.id) == st {
		if x.newestView != 0 {
			x.saveDeleted(st)
		}
		x.forget(st.id)
	}
	st.ver.Add(1)
	for _, l := range st.list() {
		x.forgetLeaf(st, l)
	}
	st.gone, st.run = true, nil
	eof := st.eof.Load()
	st.trim.Store(eof) // for readers that still use the stream
	st.setEnds(eof, eof, eof, 0)
	st.ver.Add(1)
	x.touch(st, 0)
}

// apply makes one operation of a batch visible; body is the frame body at
// position at. The same code serves commits and recovery.
func (x *index) apply(op *batchOp, body []byte, at pos) {
	switch op.code {
	case opAppend, opAppendNext, opReplace:
		st := op.st
		if st == nil || st.gone {
			st = x.byID.get(&op.stream)
		}
		fresh := st == nil
		if fresh {
			st = x.newStream(op.stream)
		}
		op.st = st
		x.add(st, op.seq, slot{at + pos(op.off), uint32(op.n)}, op.code == opReplace)
		if fresh {
			x.publish(st) // only now, so that readers never see the stream empty
		}
	case opPut:
		x.beginKVs()
		x.put(body[op.off:op.off+op.n], body[op.off+op.n:op.off+op.n+op.vn])
	case opDelete:
		x.beginKVs()
		x.delete(body[op.off : op.off+op.n])
	case opTrim:
		st := x.byID.get(&op.stream)
		fresh := st == nil
		if fresh {
			st = x.newStream(op.stream)
		}
		x.trimTo(st, op.seq)
		if fresh {
			x.publish(st)
		}
	case opTruncate:
		if st := x.byID.get(&op.stream); st != nil {
			x.truncate(st, op.seq)
		}
	case opDropStream:
		if st := x.byID.get(&op.stream); st != nil {
			x.dropStream(st)
		}
	}
}

// sealDone switches a leaf from its open slots to its frame, once that frame is written. The slots
// stay in memory for a while. A leaf that was trimmed away or changed meanwhile is left alone.
func (x *index) sealDone(p *pendingSeal) {
	l := p.it.l
	if l.ref != p.at || l.open.Load() == nil {
		return
	}
	s := x.newSealed(16)
	l.segs = p.data.segs(l.below(p.it.st.trim.Load()), l.oneSeg[:0])
	s.at, s.size = p.at, uint32(p.bytes)
	x.keepData(s, p.data)
	// Clear the field open last. A reader that finds it nil must find the other fields set.
	l.setSealedMap(p.present)
	l.sealed.Store(s)
	l.open.Store(nil)
}

// newSealed returns a new sealed leaf. It allocates n of them at a time.
func (x *index) newSealed(n int) *sealedLeaf {
	if len(x.sealedSlab) == 0 {
		x.sealedSlab = make([]sealedLeaf, n)
	}
	s := &x.sealedSlab[0]
	x.sealedSlab = x.sealedSlab[1:]
	return s
}

// countSeg counts n records with the same segment and length as the record in slot s.
func countSeg(segs []segCount, s slot, n uint32) []segCount {
	for k := range segs {
		if segs[k].seg == s.at.seg() {
			segs[k].n += n
			segs[k].bytes += uint64(n) * uint64(s.n)
			return segs
		}
	}
	return append(segs, segCount{s.at.seg(), n, uint64(n) * uint64(s.n)})
}

// keepData caches the slots of a newly sealed leaf and evicts the oldest entries.
func (x *index) keepData(s *sealedLeaf, o *openSlots) {
	s.data.Store(o)
	x.cached = append(x.cached, s)
	x.cachedBytes += o.memory()
	for x.cachedBytes > cachedBytes/2 {
		x.cachedBytes -= x.cached[0].data.Load().memory()
		x.cached[0].data.Store(nil)
		x.cached[0] = nil
		x.cached = x.cached[1:]
	}
}

// cachedBytes limits the memory for the slots of sealed leaves. Half is for recently sealed leaves,
// and half for leaves loaded from disk. Tests change it.
var cachedBytes = 64 << 20
