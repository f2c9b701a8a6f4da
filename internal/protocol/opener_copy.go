package protocol

import (
	"fmt"
	"slices"
	"sort"
)

// maxWaited is how long an open waits, in total, for new nodes that it can do without.
const maxWaited = 1000 * Millisecond

// copying is the second half of P6: if the ensemble or an incarnation changes, every record in
// (archived-through, B] is also written to the new nodes, under the label that it has. That can be
// gigabytes, and the open runs in the process of a database. Hence:
//
//   - The open is complete when the same Qw nodes hold every record.
//   - When too many bytes are in memory, only those below the LSN to which Qw nodes hold everything
//     are freed. If a record were freed as soon as any Qw nodes have it, two lost datagrams to two
//     different nodes could leave no node that can become complete.
//   - If one of those Qw nodes falls silent and another must take its place, the records that the
//     new one lacks are read again.
//
// The three positions are ascending. Each is the first LSN that is not yet:
//
//	copyBase    archived, trimmed or lost
//	copyGone    freed; the bytes of [copyGone, copyAt) are in copies
//	copyAt      read
type copying struct {
	copyBase, copyGone, copyAt LSN

	copies    []unit
	copyNo    uint64 // number of copies[0], see pace
	copyBytes int    // total size of the blocks in copies
	counted   LSN    // copied includes every record below it
	copied    int
	waits     bool // since waitSince, for nodes that the open can do without
	waitSince Time
	waited    Time // total of the earlier waits
}

// beginCopies restarts copying at the LSN from.
func (o *Opener) beginCopies(from LSN) {
	no := o.copyNo + uint64(len(o.copies))
	o.copying = copying{copyBase: from, copyGone: from, copyAt: from, copyNo: no}
	for i := range o.contacts {
		o.contacts[i].full, o.contacts[i].copied = from, nil
	}
}

// copyBelow reads the records to be copied and sends them. It reports whether all have been read;
// repairComplete reports whether they are stored.
func (o *Opener) copyBelow() bool {
	// A late answer may know more about the archive than those that decided the open.
	for i := range o.contacts {
		if c := &o.contacts[i]; o.knows(c) && !Mutated(o.cfg.Rules.NoCopyToNewcomers) {
			o.copyBase = max(o.copyBase, min(c.reply.ArchivedThrough, o.b)+1)
		}
	}
	o.copyAt = max(o.copyAt, o.copyBase)
	low := o.heldBelow()
	o.freeCopies(low)
	o.unfound = false
	for o.copyAt <= o.b {
		if o.fetching != nil || o.copyBytes >= o.cfg.CopyBytes {
			return false
		}
		if o.waited >= maxWaited && low > o.copyAt {
			o.copyAt = low // Qw nodes hold it, and the others have had enough time
			continue
		}
		if to := o.settled(o.copyAt); to >= o.copyAt {
			o.copyAt = to + 1
			continue
		}
		label, ok := o.bestLabel(o.copyAt)
		if !ok {
			o.unfound = true
			o.missing = fmt.Sprintf("LSN %d is committed but neither found nor archived", o.copyAt)
			return false
		}
		if o.heldByTargets(o.copyAt) {
			o.copyAt++ // every target holds it
			continue
		}
		end := o.copyAt
		for end < o.b {
			l, ok := o.bestLabel(end + 1)
			if !ok || l != label || end-o.copyAt >= MaxBatchRecords || o.settled(end+1) > end {
				break
			}
			end++
		}
		o.ask(o.copyAt, end, label, true)
		return false
	}
	return true
}

// heldBelow returns the LSN below which Qw targets hold everything. If bytes above it are already
// freed, it restarts reading there. Nodes that hang count only if there are not enough others.
func (o *Opener) heldBelow() LSN {
	var all, alive []LSN
	for i := range o.contacts {
		c := &o.contacts[i]
		if !c.target || c.reply == nil {
			continue
		}
		o.raiseFull(c)
		all = append(all, c.full)
		if !o.hangs(c) {
			alive = append(alive, c.full)
		}
	}
	enough := len(alive) >= o.cfg.TargetQw
	if enough {
		all = alive
	}
	if len(all) < o.cfg.TargetQw {
		return 0
	}
	slices.Sort(all)
	low := all[len(all)-o.cfg.TargetQw]
	if enough && low < o.copyGone && !Mutated(o.cfg.Rules.FreeByAnyQuorum) {
		o.fetching = nil
		o.dropCopies(len(o.copies))
		o.copyAt, o.copyGone = low, low
	}
	return low
}

// raiseFull advances c.full past the records that c holds and those that need not be copied.
func (o *Opener) raiseFull(c *contact) {
	c.full = max(c.full, o.copyBase)
	for c.full <= o.b {
		for len(c.copied) > 0 && c.copied[0].To < c.full {
			c.copied = c.copied[1:]
		}
		if to := o.settled(c.full); to >= c.full {
			c.full = to + 1
		} else if len(c.copied) > 0 && c.copied[0].From <= c.full {
			c.full = c.copied[0].To + 1
		} else if _, a := o.answer(c.reply, c.full); a == Present {
			c.full++
		} else {
			return
		}
	}
}

// holds reports whether c holds the committed record x under a label that is not void.
func (o *Opener) holds(c *contact, x LSN) bool {
	if x < c.full {
		return true
	}
	if _, copied := rangeAt(c.copied, x); copied {
		return true
	}
	_, a := o.answer(c.reply, x)
	return a == Present
}

// cannotRead notes that c, which was believed to hold x, cannot read it.
func (c *contact) cannotRead(x LSN) {
	if x < c.full {
		c.copied = withRange(c.copied, Range{x, c.full - 1})
		c.full = x
	}
	for i, r := range c.copied {
		if r.From <= x && x <= r.To {
			c.copied = slices.Delete(c.copied, i, i+1)
			if x < r.To {
				c.copied = slices.Insert(c.copied, i, Range{x + 1, r.To})
			}
			if r.From < x {
				c.copied = slices.Insert(c.copied, i, Range{r.From, x - 1})
			}
			return
		}
	}
}

// withRange adds r to an ascending, disjoint list of ranges and merges it with those that it
// touches.
func withRange(rs []Range, r Range) []Range {
	i := sort.Search(len(rs), func(i int) bool { return rs[i].To+1 >= r.From })
	j := i
	for ; j < len(rs) && rs[j].From <= r.To+1; j++ {
		r.From, r.To = min(r.From, rs[j].From), max(r.To, rs[j].To)
	}
	return slices.Replace(rs, i, j, r)
}

// bestLabel returns the highest label under which any answer holds x and that is not void there.
func (o *Opener) bestLabel(x LSN) (Epoch, bool) {
	best, found := Epoch(0), false
	for i := range o.contacts {
		if c := &o.contacts[i]; c.reply != nil {
			if e, a := o.answer(c.reply, x); a == Present && e >= best {
				best, found = e, true
			}
		}
	}
	return best, found
}

// heldByTargets reports whether every target has answered and holds x.
func (o *Opener) heldByTargets(x LSN) bool {
	for i := range o.contacts {
		if c := &o.contacts[i]; c.target && (c.reply == nil || !o.holds(c, x)) {
			return false
		}
	}
	return true
}

// planCopy queues one committed record, to be written under its own label.
func (o *Opener) planCopy(rec Record) {
	size := EncodedSize(len(rec.Data))
	var u *unit
	if n := len(o.copies); n > 0 {
		u = &o.copies[n-1]
	}
	if u == nil || u.closed || u.label != rec.Label || u.segStart != rec.SegStart || u.last()+1 != rec.LSN ||
		u.segOff+uint64(len(u.block)) != rec.SegOff || len(u.block)+size > o.cfg.BlockBytes {
		o.copies = append(o.copies, unit{
			kind: AppendCopy, label: rec.Label, first: rec.LSN, segStart: rec.SegStart, segOff: rec.SegOff,
		})
		u = &o.copies[len(o.copies)-1]
		for i := range o.contacts {
			if c := &o.contacts[i]; c.target && c.reply != nil {
				u.holders = append(u.holders, c.member.Incarnation) // removed below if it lacks a record of the unit
			}
		}
	}
	for i := range o.contacts {
		if c := &o.contacts[i]; c.target && c.reply != nil && u.heldBy(c) && !o.holds(c, rec.LSN) {
			u.holders = slices.DeleteFunc(u.holders, func(inc Incarnation) bool { return inc == c.member.Incarnation })
		}
	}
	u.block = AppendRecord(u.block, rec.Data, rec.More)
	u.count++
	o.copyBytes += size
	o.copyAt = rec.LSN + 1
	if rec.LSN >= o.counted {
		o.copied, o.counted = o.copied+1, rec.LSN+1
	}
}

// freeCopies frees the oldest copies if there are too many. It frees only those below low, which Qw
// complete nodes hold. For a limited time it keeps them for the other nodes too.
func (o *Opener) freeCopies(low LSN) {
	n, bytes := 0, o.copyBytes
	for ; n < len(o.copies) && bytes >= o.cfg.CopyBytes; n++ {
		u := &o.copies[n]
		if Mutated(o.cfg.Rules.FreeByAnyQuorum) {
			if len(u.holders) < o.cfg.TargetQw {
				break
			}
		} else if u.last() >= low || o.lackedByOthers(u) && !o.waitedEnough() {
			break
		}
		bytes -= len(u.block)
	}
	if n > 0 {
		o.dropCopies(n)
	}
	if o.waits && o.copyBytes < o.cfg.CopyBytes {
		o.waits, o.waited = false, o.waited+o.now-o.waitSince
	}
}

// lackedByOthers reports whether any target that does not hang lacks u.
func (o *Opener) lackedByOthers(u *unit) bool {
	for i := range o.contacts {
		if c := &o.contacts[i]; c.target && c.reply != nil && !u.heldBy(c) && !o.hangs(c) {
			return true
		}
	}
	return false
}

// waitedEnough reports whether the open has waited long enough for nodes that it can do without.
// The first call starts the wait.
func (o *Opener) waitedEnough() bool {
	if !o.waits {
		o.waits, o.waitSince = true, o.now
	}
	return o.waited+o.now-o.waitSince >= maxWaited
}

func (o *Opener) dropCopies(n int) {
	for i := range o.copies[:n] {
		u := &o.copies[i]
		o.copyBytes -= len(u.block)
		o.copyGone, u.block = u.last()+1, nil
	}
	for i := range o.contacts {
		o.contacts[i].pace.forget(o.copyNo, o.copyNo+uint64(n))
	}
	o.copies, o.copyNo = o.copies[n:], o.copyNo+uint64(n)
}

// repairComplete reports whether Qw nodes of the target have promised and hold every record that
// was written: the same Qw nodes all of them (P6). Before that, everything that the other nodes
// lack has been sent to them at least once.
func (o *Opener) repairComplete() bool {
	full, sent := 0, true
	for i := range o.contacts {
		c := &o.contacts[i]
		if !c.target || c.reply == nil {
			continue
		}
		if o.raiseFull(c); c.repaired == len(o.repairs) && c.full > o.b {
			full++
		} else if o.unsent(c) && !o.hangs(c) {
			sent = false
		}
	}
	switch {
	case full < o.cfg.TargetQw:
		o.missing = fmt.Sprintf("every record from LSN %d on is on %d of %d nodes, need %d",
			min(o.copyBase, o.r), full, len(o.cfg.Target), o.cfg.TargetQw)
		return false
	case !sent && !o.waitedEnough():
		return false
	}
	o.missing = ""
	return true
}
