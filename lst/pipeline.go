package lst

import (
	"errors"

	"github.com/btrlog/btrlog/lst/vfs"
)

// Overlapped writes.
//
// A crash may keep any part of the writes in flight, so a whole write may follow a missing one.
// Recovery ends the log at the first gap. It calls the gap damage only if a later frame claims that
// the gap was durable. These rules keep that decision right:
//
//   - A write claims only what was durable when it was encoded, which is the start of the oldest
//     write in flight (OV1). A higher claim would turn a crash into damage.
//   - A write counts as durable only after all earlier ones (OV2), and never after a failed one.
//     Recovery would not reach it.
//   - The writes in flight span at most overlapSpan, within one segment (OV3). They follow a
//     durable write of this process to that segment, so neither a link nor the first write after a
//     closing root is among them. Recovery thus finds all their remains within zeroWindow.
//   - They share no physical sector (OV4), or tearing one could destroy an acknowledged one.

// overlapSpan bounds the writes in flight. It leaves most of zeroWindow for a write of index
// frames, which the background goroutine may start after them.
const overlapSpan = 1 << 20

// Pipeline overlaps forced commits, so that a batch need not wait for the write of the previous
// one. Only the goroutine that owns the queue may use it. While Len is not 0, that goroutine must
// keep calling Next, and must not call Commit, Prepare, Reclaim or Close on the store.
//
// If the last writes before a restart are damaged, recovery takes them for a torn tail. With Commit
// that affects one write. With a Pipeline it affects up to vfs.QueueDepth writes and 1 MiB.
type Pipeline struct {
	store    *Store
	queue    vfs.Queue
	slots    [vfs.QueueDepth]overlapped
	first, n int
}

type overlapped struct {
	write Write
	done  bool
	err   error
}

// Pipeline returns a pipeline that writes through q, and closes q when it is closed.
func (s *Store) Pipeline(q vfs.Queue) *Pipeline { return &Pipeline{store: s, queue: q} }

// Len returns the number of batches that were started and that Next has not reported.
func (p *Pipeline) Len() int { return p.n }

// Start begins a forced commit of b, and reports whether it has done so. It does not wait for any
// write, and the caller may reuse b at once. As with Prepare, the check for ErrExists ignores
// batches in flight.
//
// Start takes only appends and puts, and only with direct I/O. It also declines a batch that is
// large or invalid, needs another segment, or follows an unsynced commit. It then has written
// nothing. Call Next until Len is 0, and pass the batch to Commit, which reports any error.
func (p *Pipeline) Start(b *Batch) bool {
	s := p.store
	if p.n == len(p.slots) || s.salvagePending.Load() || s.index.cold.Load() != nil || !b.onlyAdds() {
		return false
	}
	b.sum()
	s.spinLock()
	if len(s.inflight) != p.n || !s.mayOverlap(b) || s.check(b) != nil {
		s.mu.Unlock()
		return false
	}
	w := s.encode([]*Batch{b}, b.Bytes(), true, false)
	w.keepBatch()
	s.mu.Unlock()
	slot := (p.first + p.n) % len(p.slots)
	p.slots[slot] = overlapped{write: Write{Ticket: w.ticket, p: w}}
	p.n++
	p.queue.Start(slot, w.seg.file, w.buf, w.off)
	return true
}

// onlyAdds reports whether the batch removes and replaces nothing. Later batches can then be
// checked before this one is in the index.
func (b *Batch) onlyAdds() bool {
	for i := range b.ops {
		if c := b.ops[i].code; c != opAppend && c != opAppendNext && c != opPut {
			return false
		}
	}
	return true
}

// mayOverlap reports whether a write of b would keep OV3 and OV4, would be durable by itself, and
// needs no space that it would have to wait for. Caller holds mu.
func (s *Store) mayOverlap(b *Batch) bool {
	// A write that needs a sync of its own would have to wait for those in flight.
	if s.err != nil || !s.writeThrough(true) {
		return false
	}

	// Writes are padded to blocks, so they share no sector if a block is at least one (OV4).
	block := int64(s.active.head.block)
	hasOwnSectors := block > 1 && block >= s.direct.sector.Load()

	// OV3 has two parts: where the writes in flight may begin, and how far they may reach.
	segmentStart := mkpos(s.active.head.number, int64(s.active.head.dataStart))
	followsOwnWrite := s.durable > s.resumedAt && s.durable > segmentStart
	want := int64(b.Bytes()) + linkRoom + block
	most := want + int64(s.indexRoom(len(b.ops))+s.snapshot.rootDue) + 2*max(block, bufferAlign)
	staysInSpan := s.nextOffset+most-s.durable.off() <= overlapSpan
	if !hasOwnSectors || !followsOwnWrite || !staysInSpan {
		return false
	}

	fitsSegment := want <= s.room()
	return fitsSegment && !s.isTight(int64(b.Bytes()), roomRecords) && s.overBudget(0, roomRecords) == nil
}

// keepBatch makes a write of one batch independent of the caller's Batch.
func (p *pending) keepBatch() {
	pb := &p.batches[0]
	p.kept.ops = append(p.kept.ops[:0], pb.b.ops...)
	p.kept.frame = p.buf[pb.at.off()-p.off:][:len(pb.b.frame)]
	pb.b = &p.kept
}

// Next reports whether the oldest batch in flight has become durable and visible, and then removes
// it from the pipeline. If wait is set, it waits for that. With no batch in flight, it returns
// false.
//
// An error stops the store. Whether that batch and the later ones were stored is unknown until the
// store is reopened, and Next never reports them as durable.
func (p *Pipeline) Next(wait bool) (durable bool, err error) {
	if p.n == 0 {
		return false, nil
	}
	oldest := &p.slots[p.first]
	for !oldest.done {
		r, ok := p.queue.Next(wait)
		if !ok {
			return false, nil
		}
		p.slots[r.Slot].done = true
		p.slots[r.Slot].err = r.Err
	}
	err = p.store.Complete(oldest.write, oldest.err)
	*oldest = overlapped{}
	p.first = (p.first + 1) % len(p.slots)
	p.n--
	return err == nil, err
}

// Close waits for the writes in flight, even after an error, and closes the queue.
func (p *Pipeline) Close() (err error) {
	for p.n > 0 {
		_, err = p.Next(true) // the first error is repeated
	}
	return errors.Join(err, p.queue.Close())
}

// awaitStrayWrites waits for the overlapped writes of a killed process. They are in the segment
// that was active, which at most two files follow. The names are in ascending order.
func awaitStrayWrites(fsys vfs.FS, dir string, names []string) error {
	w, ok := fsys.(vfs.WriteAwaiter)
	for i, left := len(names)-1, 3; ok && i >= 0 && left > 0; i-- {
		if n, is := parseSegmentName(names[i]); is {
			if err := w.AwaitWrites(segmentPath(dir, n), maxWait); err != nil {
				return err
			}
			left--
		}
	}
	return nil
}
