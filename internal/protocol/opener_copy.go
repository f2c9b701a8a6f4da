package protocol

import (
	"fmt"
	"slices"
	"sort"
)

// maxWaited is the total time that an open waits for new nodes that it does not need for a quorum.
const maxWaited = 1000 * Millisecond

// copying is the state of the second half of P6. If the ensemble or an incarnation changes, the
// open copies every record in (archived-through, B] to the new nodes, keeping its label. This can
// be gigabytes, and the open runs inside the application's process, so memory must be bounded:
//
//   - The open is complete when the same Qw nodes store every record.
//   - A buffered record is freed only when Qw nodes store it and all records before it. Suppose it
//     were freed as soon as any Qw nodes stored it. Two datagrams lost on the way to different
//     nodes could then leave fewer than Qw nodes that can still get every record.
//   - If one of those nodes falls silent and another replaces it, the open rereads the records that
//     the replacement lacks.
//
// Three positions track the progress, in ascending order:
//
//	copyBase  first LSN that is not archived, trimmed or lost
//	copyGone  first LSN that is not freed; copies buffers [copyGone, copyAt)
//	copyAt    first LSN that has not been read
type copying struct {
	copyBase, copyGone, copyAt LSN

	believed   []Range // taken as archived on one node's word; see believeArchived
	copies     []unit
	copyNo     uint64 // number of copies[0], see pace
	copyBytes  int    // total size of the blocks in copies
	counted    LSN    // copied includes every record below it
	copied     int
	delivered  int  // units that a node has stored for the first time, also those of the repair
	advancedTo int  // see Advanced
	waits      bool // waiting, since waitSince, for nodes beyond the quorum
	waitSince  Time
	waited     Time // total of the earlier waits
	allBy      Time // when the wait of AllTargetsWithin ends; 0 before it begins
}

// beginCopies restarts copying at the LSN from.
func (o *Opener) beginCopies(from LSN) {
	no := o.copyNo + uint64(len(o.copies))
	o.copying = copying{copyBase: from, copyGone: from, copyAt: from, copyNo: no}
	for i := range o.contacts {
		o.contacts[i].completeBelow, o.contacts[i].copied = from, nil
	}
}

// copyBelow advances the copying of the committed records below R. It reports whether all have been
// read; repairComplete reports whether they are stored.
//
// It first frees the buffers that are no longer needed. It then skips LSNs that are archived, lost
// or already on every target, and fetches the next run with a single label. The reply goes to
// planCopy, which queues units for sendUnits. Copying pauses while a read is in flight, the buffer
// is full, or no source has the next LSN.
func (o *Opener) copyBelow() bool {
	// A late reply may report a higher archived-through than the replies that decided the open.
	if !Mutated(o.cfg.Rules.NoCopyToNewcomers) {
		o.copyBase = max(o.copyBase, min(o.agreedArchived(), o.b)+1)
	}
	lone := o.loneArchived()
	o.copyAt = max(o.copyAt, o.copyBase)
	low := o.quorumCompleteBelow()
	o.freeCopies(low)
	o.copyMissing = false
	for o.copyAt <= o.b {
		if o.fetching != nil || o.copyBytes >= o.cfg.CopyBytes {
			return false
		}
		if o.waited >= maxWaited && low > o.copyAt {
			o.copyAt = low // Qw nodes store these records, and the others have had enough time
			continue
		}
		if to := o.skipThrough(o.copyAt); to >= o.copyAt {
			o.copyAt = to + 1
			continue
		}
		if o.copyAt <= lone && !o.loss.everAsked {
			o.requestListing() // confirming the report is cheaper than copying the records
			return false
		}
		source, label := o.bestSource(o.copyAt, (*contact).hasReplied)
		if o.copyAt <= lone && (source == nil || o.suspect(source)) {
			if !o.believeArchived(o.copyAt) {
				return false
			}
			continue
		}
		if source == nil {
			o.copyMissing = true
			o.missing = fmt.Errorf("LSN %d is %w", o.copyAt, ErrCommittedAbsent)
			return false
		}
		if o.storedByTargets(o.copyAt) {
			o.copyAt++ // nothing to copy
			continue
		}
		end := o.copyAt
		for end < o.b {
			c, l := o.bestSource(end+1, (*contact).hasReplied)
			if c == nil || l != label || end-o.copyAt >= MaxBatchRecords || o.skipThrough(end+1) > end {
				break
			}
			end++
		}
		o.sendFetch(o.copyAt, end, label, true)
		return false
	}
	return true
}

// quorumCompleteBelow returns the LSN below which Qw targets store every record. If later records
// are already freed, it restarts reading at that LSN. Unresponsive nodes are counted only when too
// few nodes are responsive.
func (o *Opener) quorumCompleteBelow() LSN {
	var all, alive []LSN
	for i := range o.contacts {
		c := &o.contacts[i]
		if !c.target || c.reply == nil {
			continue
		}
		o.advanceComplete(c)
		all = append(all, c.completeBelow)
		if !o.unresponsive(c) {
			alive = append(alive, c.completeBelow)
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

// advanceComplete moves c.completeBelow past the records that c stores or that need no copy.
func (o *Opener) advanceComplete(c *contact) {
	c.completeBelow = max(c.completeBelow, o.copyBase)
	for c.completeBelow <= o.b {
		for len(c.copied) > 0 && c.copied[0].To < c.completeBelow {
			c.copied = c.copied[1:]
		}
		if to := o.skipThrough(c.completeBelow); to >= c.completeBelow {
			c.completeBelow = to + 1
		} else if len(c.copied) > 0 && c.copied[0].From <= c.completeBelow {
			c.completeBelow = c.copied[0].To + 1
		} else if _, a := o.answer(c.reply, c.completeBelow); a == Present {
			c.completeBelow = min(o.heldThrough(c.reply, c.completeBelow), o.b) + 1
		} else {
			return
		}
	}
}

// hasCopy reports whether c stores a non-void copy of the committed record x.
func (o *Opener) hasCopy(c *contact, x LSN) bool {
	if x < c.completeBelow {
		return true
	}
	if _, copied := rangeAt(c.copied, x); copied {
		return true
	}
	_, a := o.answer(c.reply, x)
	return a == Present
}

// cannotRead records that c's copy of x has turned out to be unreadable.
func (c *contact) cannotRead(x LSN) {
	if x < c.completeBelow {
		c.copied = withRange(c.copied, Range{x, c.completeBelow - 1})
		c.completeBelow = x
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

// storedByTargets reports whether every target has replied and stores x.
func (o *Opener) storedByTargets(x LSN) bool {
	for i := range o.contacts {
		if c := &o.contacts[i]; c.target && (c.reply == nil || !o.hasCopy(c, x)) {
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
		u.segOff+uint64(len(u.block)) != rec.SegOff || len(u.block)+size > o.cfg.BlockBytes ||
		u.count == MaxBatchRecords {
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
		if c := &o.contacts[i]; c.target && c.reply != nil && u.storedBy(c) && !o.hasCopy(c, rec.LSN) {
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

// freeCopies frees the oldest buffered copies if the buffer is full. It frees only LSNs below the
// argument "low"; Qw nodes store all of those. Before freeing a copy, it waits a limited time for
// the other nodes to store it too.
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

// lackedByOthers reports whether any responsive target lacks u.
func (o *Opener) lackedByOthers(u *unit) bool {
	for i := range o.contacts {
		if c := &o.contacts[i]; c.target && c.reply != nil && !u.storedBy(c) && !o.unresponsive(c) {
			return true
		}
	}
	return false
}

// waitedEnough reports whether the open has waited long enough for nodes beyond the quorum. The
// first call starts the wait.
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

// repairComplete reports whether Qw targets have promised and each of them stores every repaired
// and copied record (P6). It also waits, up to maxWaited, until the other responsive targets have
// been sent all their missing records once. See also OpenerConfig.AllTargetsWithin.
func (o *Opener) repairComplete() bool {
	full, sent, all := 0, true, true
	for i := range o.contacts {
		c := &o.contacts[i]
		if !c.target || c.reply == nil {
			all = all && (!c.target || c.recorded) // a silent node that merely stays is probably down
			continue
		}
		if o.advanceComplete(c); c.repaired == len(o.repairs) && c.completeBelow > o.b {
			full++
			continue
		}
		if o.unsent(c) && !o.unresponsive(c) {
			sent = false
		}
		all = all && c.completeBelow < o.copyGone // waiting does not bring back freed records
	}
	switch {
	case full < o.cfg.TargetQw:
		o.missing = fmt.Errorf("all records from LSN %d upward are on %d of %d nodes, need %d",
			min(o.copyBase, o.r), full, len(o.cfg.Target), o.cfg.TargetQw)
		return false
	case !sent && !o.waitedEnough():
		return false
	case !all && o.cfg.AllTargetsWithin > 0:
		if o.allBy == 0 {
			o.allBy = min(o.now+o.cfg.AllTargetsWithin, o.now+(o.cfg.Deadline-o.now)/4)
		}
		if o.now < o.allBy {
			return false
		}
	}
	o.missing = nil
	return true
}
