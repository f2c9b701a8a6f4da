package lst

import (
	"sync"
	"unsafe"

	"github.com/btrlog/btrlog/lst/vfs"
)

// An iterator takes the places of its next records from the index, and reads ahead accordingly:
//
//   - Records that lie close together share one read, the window. While a window is well used, the
//     next one is larger.
//   - Small records that are scattered among those of other streams are gathered, as far as they
//     are in memory. Their cache misses then overlap, and they need no system call.
//   - Any other record is read alone.
//
// All that is only a hint: each record is still looked up and verified when its turn comes.

const (
	// planRecords is the number of records that an iterator looks ahead.
	planRecords = 32
	// windowGap is the distance up to which two records share a window.
	windowGap = readAhead / 4
	// gatheredRecord is the size up to which a record's cache miss takes longer than its copy.
	gatheredRecord = 2 << 10
	// recordSpace is what may lie between two records that count as adjacent.
	recordSpace = frameHeadBytes + maxRecordHead
)

// readPlan lists an iterator's next records, in its order. Each begins with its checksum.
type readPlan struct {
	at    [planRecords]pos
	parts [planRecords]vfs.Part
	count int
	next  int    // the first record that the iterator has not passed
	skip  int    // the bytes of those before it
	buf   []byte // has room for all records, one after another, if any was gathered
}

// seek moves to the record at a position. It reports whether the plan has it.
func (p *readPlan) seek(at pos, n int) bool {
	for ; p != nil && p.next < p.count; p.next++ {
		if p.at[p.next] == at {
			return p.parts[p.next].Len == n
		}
		p.skip += p.parts[p.next].Len
	}
	return false
}

// plans keeps the plans of finished iterators. For a short stream, a new plan would take as long as
// reading the records.
var plans = sync.Pool{New: func() any { return new(readPlan) }}

// releasePlan is called when the iterator has no further record for now.
func (it *Iterator) releasePlan() {
	if it.plan != nil {
		plans.Put(it.plan)
		it.plan = nil
	}
}

// gathered returns the plan's current record, or nil if it was not in memory. The result is a copy,
// because a caller must never see memory that another iterator reuses.
func (it *Iterator) gathered() []byte {
	p := it.plan
	if !p.parts[p.next].Copied {
		return nil
	}
	it.buf = append(it.buf[:0], p.buf[p.skip:][:p.parts[p.next].Len]...)
	return it.buf
}

// run returns the part of a file that has the current record and those that follow it closely, and
// the number of these records. It is dense if they are at least half of it.
func (p *readPlan) run() (run byteRun, records int, dense bool) {
	run = byteRun{p.at[p.next], p.at[p.next]}
	own := 0
	for i := p.next; i < p.count; i++ {
		from, to := p.at[i], p.at[i]+pos(p.parts[i].Len)
		wider := byteRun{min(run.from, from), max(run.to, to)}
		if from.seg() != run.from.seg() || wider.to-wider.from > readAhead ||
			from > run.to+windowGap || to+windowGap < run.from {
			break
		}
		run = wider
		records++
		own += p.parts[i].Len + recordSpace
	}
	return run, records, 2*own >= int(run.to-run.from)
}

// buffered returns the n bytes of record seq from the position at on, if reading ahead has them or
// pays. Otherwise it returns nil.
func (it *Iterator) buffered(seq uint64, at pos, n int) []byte {
	if raw := it.inWindow(at, n); raw != nil {
		return raw
	}
	planned := it.plan.seek(at, n)
	if planned && it.plan.parts[it.plan.next].Copied {
		return it.gathered()
	}

	cached := it.view.index.cache.has(at)
	switch {
	case cached && it.readCachedRun(seq, at, n):
	case cached && (planned || n > gatheredRecord || it.ahead.wanted):
	case it.ahead.wanted:
		if length := min(readAhead, it.runAt(seq, at)); length > n && n <= readAhead/2 {
			it.readWindow(at, length, readAhead)
		}
	case !it.started || n > readAhead/2: // many ranges have only one record
	case !cached && it.windowPaid(at):
		it.readWindow(at, min(readAhead, max(4*len(it.window), 2*n)), readAhead)
	case planned:
		it.readRun()
	default:
		return it.planAndRead(seq, at, n, cached)
	}
	return it.inWindow(at, n)
}

// planAndRead is like buffered, for a record that begins a new plan.
func (it *Iterator) planAndRead(seq uint64, at pos, n int, cached bool) []byte {
	bytes := it.makePlan(seq)
	p := it.plan
	if p.count < 2 || !p.seek(at, n) {
		return nil
	}

	_, records, dense := p.run()
	if adjacent := dense && records == p.count; cached || !adjacent && n <= gatheredRecord {
		p.buf = grow(p.buf[:0], bytes)
		x := it.view.index
		if cached || x.cache.has(p.at[p.count-1]) {
			x.cache.gather(p)
		}
		x.files.gather(p)
	}
	if raw := it.gathered(); raw != nil || cached {
		return raw
	}
	it.readRun()
	return it.inWindow(at, n)
}

// makePlan lists the records from seq on, and returns their bytes. It stays in the current leaf.
func (it *Iterator) makePlan(seq uint64) (bytes int) {
	if it.plan == nil {
		it.plan = plans.Get().(*readPlan)
	}
	p := it.plan
	p.count, p.next, p.skip = 0, 0, 0

	step, left := uint64(1), min(it.to, it.stream.eof.Load(), it.leaf.base+leafSlots)-seq
	if it.back {
		step, left = ^uint64(0), seq+1-max(it.next, it.leaf.base)
	}
	// A concurrent truncation can move EOF below seq.
	for left = min(left, leafSlots); left > 0 && p.count < planRecords; seq, left = seq+step, left-1 {
		s, err := it.view.index.leafSlot(it.stream, it.leaf, int(seq&(leafSlots-1)))
		n := int(s.n) + recordCRCBytes
		if err != nil || bytes+n > readAhead {
			break // its own read will report the error
		}
		if s.at != 0 {
			at := s.at - recordCRCBytes
			p.at[p.count], p.parts[p.count] = at, vfs.Part{Off: at.off(), Len: n}
			p.count++
			bytes += n
		}
	}
	return bytes
}

// inWindow returns n bytes at a position, or nil if the window lacks them.
func (it *Iterator) inWindow(at pos, n int) []byte {
	if at < it.windowAt || at+pos(n) > it.windowAt+pos(len(it.window)) {
		return nil
	}
	it.windowUsed += n + recordSpace
	return it.window[at-it.windowAt:][:n]
}

// windowPaid reports whether the iterator has used at least half of its window, and goes on close
// to the window's end.
func (it *Iterator) windowPaid(at pos) bool {
	end := it.windowAt + pos(len(it.window))
	return !it.back && len(it.window) > 0 && 2*it.windowUsed >= len(it.window) &&
		at > it.windowAt && at < end+pos(min(windowGap, len(it.window)/2))
}

// readRun fills the window with the plan's current run, unless that is only one record.
func (it *Iterator) readRun() {
	run, records, dense := it.plan.run()
	switch {
	case records < 2:
	case dense:
		it.readWindow(run.from, int(run.to-run.from), readAhead)
	default:
		// The streams in between can then gather their records.
		it.readWindow(run.from, int(run.to-run.from), vfs.SmallRead)
	}
}

// readWindow fills the window with the bytes at a position, in reads of the given size.
func (it *Iterator) readWindow(at pos, length, atOnce int) {
	it.window, it.windowAt, it.windowUsed = grow(it.window[:0], length), at, 0
	for got := 0; got < length; got += atOnce {
		piece := it.window[got:min(got+atOnce, length)]
		if n := it.view.index.files.readSome(piece, at+pos(got)); n < len(piece) {
			it.window = it.window[:got+n]
			return
		}
	}
}

// gather copies those remaining records of a plan that are in memory. It opens no file.
func (s *fileSet) gather(p *readPlan) {
	buf := p.buf
	for from, to := 0, 0; from < p.count; from = to {
		seg, copied, bytes := p.at[from].seg(), p.parts[from].Copied, 0
		for ; to < p.count && p.at[to].seg() == seg && p.parts[to].Copied == copied; to++ {
			bytes += p.parts[to].Len
		}
		if f := s.get(seg); f != nil && !copied {
			f.gather(buf[:bytes], p.parts[from:to])
		}
		buf = buf[bytes:]
	}
}

func (f *segFile) gather(dst []byte, parts []vfs.Part) {
	h := f.handle.Load()
	if h == nil || !h.acquire() {
		return
	}
	if g, ok := h.f.(vfs.Gatherer); ok {
		g.Gather(dst, parts)
	}
	h.release()
}

// gather copies those records of a plan that are in the cache.
func (c *tailCache) gather(p *readPlan) {
	var found [planRecords]*byte
	for i, at := range p.at[:p.count] {
		found[i] = c.address(at)
	}
	for i, first := range found[:p.count] {
		if first != nil {
			start, n := unsafe.Pointer(first), uintptr(p.parts[i].Len)
			prefetchBoth(start, uintptr(start)+n/2)
			prefetchBoth(start, uintptr(start)+n-1)
		}
	}
	buf := p.buf
	for i, at := range p.at[:p.count] {
		part := &p.parts[i]
		part.Copied = found[i] != nil && c.read(buf[:part.Len], at)
		buf = buf[part.Len:]
	}
}
