package lst

import (
	"errors"
	"fmt"
	"runtime"
	"slices"

	"github.com/btrlog/btrlog/lst/vfs"
)

// Commit writes a batch to the store and returns once the batch has the requested Durability. It
// may be called from any number of goroutines. Batches that arrive during a write are combined into
// the next write.
//
// Commit waits for prepared writes that are in flight. A goroutine must therefore not call Commit
// between its own Prepare and Complete.
//
// After ErrExists, ErrTrimmed, ErrTooLarge, ErrInvalid or ErrNoSpace, no part of the batch is in
// the store. After any other error, the outcome is unknown.
func (s *Store) Commit(b *Batch, d Durability) (Location, error) {
	b.force = d == Forced
	b.sum()
	if s.lead.CompareAndSwap(leadNobody, leadOne) {
		return s.leadAlone(b)
	}
	if b.done == nil {
		b.done = make(chan commitResult, 1)
	}
	s.queueMu.Lock()
	for !s.lead.CompareAndSwap(leadOne, leadQueued) && s.lead.Load() != leadQueued {
		if s.lead.CompareAndSwap(leadNobody, leadOne) {
			s.queueMu.Unlock()
			return s.leadAlone(b)
		}
	}
	s.queue = append(s.queue, b)
	s.queueMu.Unlock()
	if r := <-b.done; !r.lead {
		return b.loc, r.err
	}
	s.queueMu.Lock()
	s.group = append(s.group[:0], s.queue...)
	s.queue = s.queue[:0]
	s.lead.Store(leadOne)
	s.queueMu.Unlock()
	return s.leadGroup(b, s.group)
}

// States of group commit. One caller at a time is the leader. It commits its own batch and the
// batches that were queued under the previous leader.
const (
	leadNobody = iota
	leadOne    // there is a leader
	leadQueued // there is a leader, and batches are queued
)

// leadAlone commits b and passes leadership on.
func (s *Store) leadAlone(b *Batch) (Location, error) {
	if s.options.Mode == Buffered {
		if ok, err := s.commitAlone(b); ok {
			s.passLeadership()
			return b.loc, err
		}
	}
	s.group = append(s.group[:0], b)
	return s.leadGroup(b, s.group)
}

// leadGroup commits a group that includes the leader's own batch, and passes leadership on.
func (s *Store) leadGroup(own *Batch, group []*Batch) (Location, error) {
	var ownErr error
	for len(group) > 0 {
		n := s.commitSome(group, own, &ownErr)
		group = group[n:]
	}
	s.passLeadership()
	return own.loc, ownErr
}

// passLeadership makes the first queued caller the leader, if there is one.
func (s *Store) passLeadership() {
	if s.lead.CompareAndSwap(leadOne, leadNobody) {
		return
	}
	s.queueMu.Lock()
	s.queue[0].done <- commitResult{lead: true}
	s.queueMu.Unlock()
}

// spinLock acquires mu, spinning briefly before it blocks. Other holders keep mu for only a
// microsecond or two, for example to encode a few snapshot entries. Sleeping and waking takes ten
// times as long, and sync.Mutex does not spin long enough to avoid it.
func (s *Store) spinLock() {
	if !s.mu.TryLock() {
		s.spinLockSlow()
	}
}

func (s *Store) spinLockSlow() {
	for range s.spins {
		if s.mu.TryLock() {
			return
		}
		pause()
	}
	s.mu.Lock()
}

// lockSpins returns how often spinLock tries before it blocks, about 5 µs in total. With one CPU,
// spinning is useless because the holder cannot run.
func lockSpins() int {
	if runtime.GOMAXPROCS(0) == 1 {
		return 0
	}
	return 64
}

// commitAlone is the fast path for a single batch in Buffered mode when no index frame is due. It
// writes directly from the batch's memory. If the fast path does not apply, commitAlone writes
// nothing and ok is false.
func (s *Store) commitAlone(b *Batch) (ok bool, err error) {
	b.table = s.index.byID.mem.Load()
	s.spinLock()
	need := int64(len(b.frame))
	switch {
	case s.err != nil || s.closed || s.needsLink || len(s.inflight) > 0 || s.active.head.block != 1,
		s.contents.ready(mkpos(s.active.head.number, s.nextOffset)),
		len(s.index.seal) > 0 || s.snapshot.running || s.index.cold.Load() != nil,
		s.spare == nil || need+linkRoom+1 > s.room() || need > s.options.SegmentBytes/2,
		s.options.DiskBudgetBytes != 0 && s.overBudget(0, b.room()) != nil:
		s.mu.Unlock()
		return false, nil
	}
	at := mkpos(s.active.head.number, s.nextOffset)
	var hint *tableSlot
	if len(b.ops) > 0 {
		hint = s.index.byID.prefetchStream(&b.ops[0].stream, b.ops[0].seq) // overlaps with the checksums
		b.bind(b.frame, s.stamp(), s.durable, at, s.active.head.salt)
	}
	if err := s.check(b); err != nil {
		s.mu.Unlock()
		return true, err
	}
	if hint != nil && b.ops[0].isRecord() {
		hint.noteCells(b.ops[0].st)
	}
	if s.snapDue() {
		s.mu.Unlock()
		return false, nil
	}
	s.countBatch(b, at+pos(need))
	p := &s.alone
	b.loc = Location{Segment: at.seg(), Offset: at.off(), Length: len(b.frame)}
	p.seg, p.off, p.buf, p.done, p.writeThrough, p.stamp =
		s.active, s.nextOffset, b.frame, false, s.writeThrough(b.force), s.stamp()
	p.batches = append(p.batches[:0], pendingBatch{b, at})
	s.launch(p)
	file, off, ticket, end := s.writeTo(p), p.off, p.ticket, p.pos()
	zeroAt, zeros := s.prezeroRange(p, b.force)
	s.index.cache.prefetch(len(b.frame), at) // overlaps with the write
	s.mu.Unlock()

	if zeros > 0 {
		prezero(file, zeroAt, zeros)
	}
	n, err := file.WriteAt(b.frame, off)
	if err == nil && n != len(b.frame) {
		err = shortWrite(n, len(b.frame))
	}

	s.spinLock()
	if zeros > 0 {
		s.prezeroDone()
	}
	s.finish(p, err)
	p.batches[0].b, p.buf = nil, nil
	if err = s.err; err != nil || s.completed < ticket {
		err = s.waitCompleted(ticket)
	}
	s.cond.Broadcast()
	due, open := s.upkeepDue(), s.durable < end
	s.mu.Unlock()
	s.index.notifyWaiters()
	if err == nil && b.force && open {
		err = s.Sync()
	}
	if err == nil && due {
		s.requestUpkeep()
	}
	return true, err
}

// commitSome commits as many batches from the start of group as fit into one write. It delivers
// their results and returns the number of batches handled.
//
// Under mu, it checks each batch and encodes the valid ones. An invalid batch fails without
// affecting the others. commitSome then writes without the lock, and locks again to index the
// records. If any batch is forced and the data is not durable yet, it syncs before it delivers the
// results.
func (s *Store) commitSome(group []*Batch, own *Batch, ownErr *error) int {
	reply := func(b *Batch, err error) {
		if b == own {
			*ownErr = err
		} else {
			b.done <- commitResult{err: err}
		}
	}

	if err := s.snapshotSalvaged(); err != nil {
		for _, b := range group {
			reply(b, err)
		}
		return len(group)
	}
	for _, b := range group {
		if err := s.preload(b); err != nil {
			break // the error is latched, so prepare rejects all batches
		}
	}
	s.spinLock()
	accepted := s.accepted[:0]
	n, size, force := 0, int64(0), false
	for _, b := range group {
		bytes := int64(b.Bytes()) + s.mostPadding(b)
		if len(accepted) > 0 && (size+bytes > min(1<<20, s.options.SegmentBytes/4) || conflicts(accepted, b)) {
			break
		}
		n++
		if err := s.check(b); err != nil {
			reply(b, err)
			continue
		}
		accepted = append(accepted, b)
		size += bytes
		force = force || b.force
	}
	s.accepted = accepted
	if len(accepted) == 0 {
		s.mu.Unlock()
		return n
	}
	p, err := s.prepare(accepted, s.writeThrough(force))
	if err == errCheckAgain {
		s.mu.Unlock()
		for again := slices.Clone(accepted); len(again) > 0; {
			again = again[s.commitSome(again, own, ownErr):]
		}
		return n
	}
	if err != nil {
		s.mu.Unlock()
		for _, b := range accepted {
			reply(b, err)
		}
		return n
	}
	for _, pb := range p.batches {
		pb.b.loc = Location{Segment: pb.at.seg(), Offset: pb.at.off(), Length: pb.b.Bytes()}
	}
	w := Write{Ticket: p.ticket, File: s.writeTo(p), Offset: p.off, Buffer: p.buf, p: p}
	end := p.pos()
	zeroAt, zeros := s.prezeroRange(p, force)
	s.mu.Unlock()

	if zeros > 0 {
		prezero(w.File, zeroAt, zeros)
	}
	werr := w.Execute()

	s.spinLock()
	if zeros > 0 {
		s.prezeroDone()
	}
	s.finish(p, werr)
	err = s.waitCompleted(w.Ticket)
	s.cond.Broadcast()
	due, open := s.upkeepDue(), s.durable < end
	s.mu.Unlock()
	s.index.notifyWaiters()
	// Sync before replying. Unsynced writes before a forced commit must be durable too, or recovery
	// could stop before reaching that commit.
	if err == nil && force && open {
		err = s.Sync()
	}
	if err == nil && due {
		s.requestUpkeep()
	}
	for _, b := range accepted {
		reply(b, err)
	}
	return n
}

// writeThrough reports whether the write itself should be durable (O_DSYNC). An unforced write does
// not need O_DSYNC. Neither does a write that follows unsynced data, because one fdatasync
// afterwards covers both the write and that data. Caller holds mu.
func (s *Store) writeThrough(force bool) bool { return s.dsync && force && s.durable == s.applied }

// writeTo returns the file to use for a write. Writes that need not be durable immediately go
// through the page cache, even in Direct mode. Mixing the two is safe, because a direct write first
// flushes and evicts the cached pages that it touches. Caller holds mu.
func (s *Store) writeTo(p *pending) vfs.File {
	w := p.seg
	if p.writeThrough || !s.dsync {
		return w.file
	}
	if w.cached == nil {
		f, err := s.options.FS.Open(w.path, 0)
		if err != nil {
			p.writeThrough = true // slower, but still correct
			return w.file
		}
		w.cached = f
	}
	return w.cached
}

// conflicts reports whether b appends to a stream that another batch of the same write changes. If
// so, b can only be checked for ErrExists after that batch is applied.
func conflicts(accepted []*Batch, b *Batch) bool {
	pairs := 0
	for _, g := range accepted {
		pairs += len(g.ops) * len(b.ops)
	}
	if pairs > 1<<14 {
		return true // separate writes are cheaper than the comparison
	}
	for i := range b.ops {
		if c := b.ops[i].code; c != opAppend && c != opAppendNext {
			continue
		}
		for _, g := range accepted {
			for k := range g.ops {
				if g.ops[k].code != opPut && g.ops[k].code != opDelete && g.ops[k].stream == b.ops[i].stream &&
					g.ops[k].seq >= b.ops[i].seq {
					return true
				}
			}
		}
	}
	return false
}

// Sync makes all earlier commits durable, so that they survive a power failure.
func (s *Store) Sync() error {
	s.syncMu.Lock()
	defer s.syncMu.Unlock()
	s.mu.Lock()
	if s.err != nil || s.closed {
		err := s.err
		if err == nil {
			err = ErrClosed
		}
		s.mu.Unlock()
		return err
	}
	target, root := s.applied, s.snapshot.last
	if s.durable >= target {
		s.snapSynced(root)
		s.mu.Unlock()
		return nil
	}
	// The order of the files does not matter, because the claim advances only after all are synced.
	var few [8]*writeSegment
	files := append(append(few[:0], s.retired...), s.active)
	s.mu.Unlock()

	var err error
	for _, f := range files {
		if e := f.file.Sync(); e != nil && err == nil {
			err = fmt.Errorf("sync of %s: %w", f.path, e)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.syncs++
	if err != nil {
		// After a failed sync, the kernel may have dropped the unwritten pages, so a later
		// successful sync proves nothing (LC12).
		s.latch(err)
		return s.err
	}
	s.durable = max(s.durable, target)
	s.closeRetired()
	s.snapSynced(root)
	return nil
}

// closeRetired closes the segments that will not be written or synced again. Caller holds mu, and
// also syncMu because a running Sync uses the descriptors.
func (s *Store) closeRetired() {
	keep := s.retired[:0]
	for _, w := range s.retired {
		if w.head.number < s.durable.seg() && w.head.number < s.applied.seg() {
			if err := w.close(); err != nil && !errors.Is(err, vfs.ErrCrashed) {
				s.latch(err)
			}
			continue
		}
		keep = append(keep, w)
	}
	clear(s.retired[len(keep):])
	s.retired = keep
}
