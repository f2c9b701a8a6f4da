package protocol

import (
	"fmt"
	"slices"
	"sort"
)

// ReadView is the part of a log's metadata that a reader needs.
type ReadView struct {
	Ensemble   Ensemble
	Qw         int
	History    History
	TrimBefore LSN
	Lost       LostRanges
	Memory     bool // the log has memory durability
}

// Qr returns the read quorum.
func (v *ReadView) Qr() int { return len(v.Ensemble) - v.Qw + 1 }

// Merge combines the replies that a reader receives from the nodes. It determines how far the log
// is committed, which copies may be served, and whether a missing record is lost. It only observes:
// it never fences a writer or changes the outcome of an append.
//
// A record that a node sends as committed is served directly. This is safe because the node has
// removed its void copies and accepts watermarks only in its activated epoch (H8, H9). To serve a
// copy from a lagging node, the reader needs a watermark from another source. It also needs the
// history up to that watermark's epoch (P8). A reader that lacks this history must first reread the
// metadata.
type Merge struct {
	view      ReadView
	watermark LSN   // never decreases (P9)
	epoch     Epoch // the epoch of the watermark; the view knows it
	archived  LSN   // committed and archived; does not vouch for the nodes' copies
	served    LSN   // committed; vouches for no copy
	outdated  bool  // see NeedsRecord
	Rules     Rules
}

// SetView installs newly read metadata. All LSNs below the start of the last epoch in that metadata
// are committed.
func (m *Merge) SetView(v ReadView) {
	m.view, m.outdated = v, false
	if last := v.History.Last(); last.Start > 0 && last.Start-1 > m.watermark {
		m.watermark, m.epoch = last.Start-1, last.Epoch
	}
	m.archived = max(m.archived, v.History.Floor()-1)
}

// View returns the current view. Its slices must not be modified.
func (m *Merge) View() *ReadView { return &m.view }

// Observe takes note of a reply and returns the index of the member that sent it. It returns −1 for
// a refusal, a malformed reply or an incarnation outside the recorded ensemble (P4). If the result
// is −1, the caller must not use the reply.
//
// A single reply raises the watermark only as far as the records that the reply contains (LY8). To
// accept higher watermarks, call Settle.
func (m *Merge) Observe(r *ReadReply) int {
	i := m.view.Ensemble.Index(r.Incarnation)
	if i < 0 || r.Status != StatusOK || !r.wellFormed() {
		return -1
	}
	if m.view.Memory {
		r.withdrawReplaced(m.view.History)
	}
	m.outdated = m.outdated || m.ahead(r)
	m.raise(r, r.shown(m.Rules))
	return i
}

// Settle accepts the watermarks and archived-through LSNs in one round of replies. It accepts them
// only up to the LSN through which, judging by all the replies, a write quorum could be storing the
// records (LY8). The replies slice has one entry per member, which is nil if the member did not
// reply. The caller must have asked every member, because a silent member is assumed to store
// everything.
func (m *Merge) Settle(replies []*ReadReply) {
	top := LSN(0)
	for _, r := range replies {
		if r != nil {
			top = max(top, r.CLSN, r.ArchivedThrough)
		}
	}
	limit := m.Known()
	for limit < top {
		var ends [MaxEnsemble]LSN
		for i, r := range replies {
			if ends[i] = MaxLSN; r != nil && !m.ahead(r) && !Mutated(m.Rules.BelieveWatermarks) {
				ends[i] = r.mayStoreThrough(limit + 1)
			}
		}
		slices.Sort(ends[:len(replies)])
		end := ends[max(0, len(replies)-m.view.Qw)]
		if end <= limit {
			break
		}
		limit = end
	}
	for _, r := range replies {
		switch {
		case r == nil:
		case m.ahead(r):
			m.Served(min(max(r.CLSN, r.ArchivedThrough), limit))
		default:
			m.raise(r, min(r.CLSN, limit))
			m.archived = max(m.archived, min(r.ArchivedThrough, limit))
			if Mutated(m.Rules.WatermarkFalls) {
				m.watermark, m.epoch = r.CLSN, r.Activated
			}
		}
	}
}

// ahead reports whether r comes from an epoch that the view does not know.
func (m *Merge) ahead(r *ReadReply) bool { return r.Activated > m.view.History.Last().Epoch }

// raise takes note that r shows x to be committed. A watermark from an epoch that the view does not
// know says nothing about other nodes' copies (P8).
func (m *Merge) raise(r *ReadReply, x LSN) {
	if m.ahead(r) {
		m.Served(x)
	} else if x > m.watermark {
		m.watermark, m.epoch = x, r.Activated
	}
}

// Served takes note that the reader has obtained the committed record x, for example from the
// archive.
func (m *Merge) Served(x LSN) { m.served = max(m.served, x) }

// wellFormed reports whether the LSNs in r are small enough that arithmetic on them cannot
// overflow.
func (r *ReadReply) wellFormed() bool {
	for _, d := range r.Damaged {
		if d.From == 0 || d.From > d.To || d.To > MaxLSN {
			return false
		}
	}
	for _, e := range r.Uncommitted {
		if e.To > MaxLSN {
			return false
		}
	}
	return max(r.CLSN, r.ArchivedThrough, r.Highest) <= MaxLSN
}

// shown returns the LSN of the last committed record in r, or 0.
func (r *ReadReply) shown(rules Rules) LSN {
	if Mutated(rules.BelieveWatermarks) {
		return r.CLSN
	}
	for _, rec := range slices.Backward(r.Records) {
		if rec.LSN <= r.CLSN {
			return rec.LSN
		}
	}
	return 0
}

// mayStoreThrough returns the end of a run of LSNs from x that the node may have stored. The result
// is below x if the node never stored x.
func (r *ReadReply) mayStoreThrough(x LSN) LSN {
	// A reply does not list the damage below its watermark. The node may therefore have stored any
	// LSN up to the watermark, even one above Highest.
	end, listed := max(r.ArchivedThrough, r.CLSN), r.CLSN
	for _, e := range r.Uncommitted {
		if listed = max(listed, e.To); e.From <= x {
			end = max(end, e.To)
		}
	}
	if listed < x { // the list may be truncated
		end = max(end, r.Highest)
	}
	for _, d := range r.Damaged {
		if d.From <= x {
			end = max(end, d.To)
		}
	}
	return end
}

// Counted raises the watermark to an LSN that the Tail method has determined. Tail counts only
// labels that the view knows, so the view's history is also sufficient for all lower LSNs.
func (m *Merge) Counted(tail LSN) {
	if tail > m.settled() {
		m.watermark, m.epoch = tail, max(m.epoch, m.view.History.Last().Epoch)
	}
}

// settled returns the highest LSN known to be committed under the view's history.
func (m *Merge) settled() LSN { return max(m.watermark, m.archived) }

// Known returns the highest LSN known to be committed, even if only the archive has it. It never
// decreases.
func (m *Merge) Known() LSN { return max(m.settled(), m.served) }

// Watermark returns the watermark that applies to the nodes' copies, and the epoch that it comes
// from.
func (m *Merge) Watermark() (LSN, Epoch) { return m.watermark, m.epoch }

// Archived returns the highest known archived-through LSN.
func (m *Merge) Archived() LSN { return m.archived }

// NeedsRecord reports whether, since the last SetView, a node has reported an epoch that the view
// does not know. The reader must reread the metadata to use the watermarks of that epoch (P8).
func (m *Merge) NeedsRecord() bool { return m.outdated }

// EpochAt returns the epoch that contains the committed LSN x, or 0 if the view may be too old to
// tell. Any epoch that is missing from the view starts at or above the start of the view's last
// epoch. The missing epoch also starts above every watermark whose epoch the view knows.
func (m *Merge) EpochAt(x LSN) Epoch {
	if x >= m.view.History.Last().Start && x > m.watermark {
		return 0
	}
	return m.view.History.At(x).Epoch
}

// Prefix finds the run of records in r that starts at the given LSN and may be served directly. It
// returns the index of the first record and the number of records.
func (m *Merge) Prefix(r *ReadReply, from LSN) (first, n int) {
	for first < len(r.Records) && r.Records[first].LSN < from {
		first++
	}
	limit := min(r.CLSN, m.view.Lost.Next(from)-1)
	for i := first; i < len(r.Records); i++ {
		if x := r.Records[i].LSN; x != from+LSN(n) || x > limit {
			break
		}
		n++
	}
	return first, n
}

// Raw examines the replies to raw reads and picks which copy of x to serve. The replies slice has
// one entry per member, which is nil if the member did not reply. Raw returns the non-void copy
// with the highest label. The LSN x must be at or below a watermark whose epoch the view knows.
//
// Below the history's floor, Raw returns nil, and the reader must use the archive. The reason is
// that a node that missed an epoch may still store a void copy, and the history entry that voids it
// may have been dropped.
func (m *Merge) Raw(x LSN, replies []*ReadReply) *Record {
	if _, lost := m.view.Lost.At(x); lost || x > m.watermark {
		return nil
	}
	if x < m.view.History.Floor() && !Mutated(m.Rules.JudgeBelowFloor) {
		return nil
	}
	var best *Record
	for _, r := range replies {
		if r == nil {
			continue
		}
		// A node sends records in ascending order, each under its highest non-void label.
		i := sort.Search(len(r.Records), func(i int) bool { return r.Records[i].LSN >= x })
		if i < len(r.Records) {
			c := &r.Records[i]
			if c.LSN == x && !m.view.History.Void(c.Label, x) && (best == nil || c.Label > best.Label) {
				best = c
			}
		}
	}
	return best
}

// RawRun picks a copy of each LSN in [from, to], as Raw does, and appends the copies to dst. It
// stops at the first hole.
func (m *Merge) RawRun(from, to LSN, replies []*ReadReply, dst []Record) []Record {
	for x := from; x <= to; x++ {
		c := m.Raw(x, replies)
		if c == nil {
			break
		}
		dst = append(dst, *c)
	}
	return dst
}

// Lost reports whether the committed LSN x is lost. The LSN is lost if Qr members report it as
// absent, or if all members have replied and none can read it (R18). Otherwise, the return value
// "silent" lists the members to wait for.
//
// Call Lost only after failing to find a usable copy in both the replies and the archive. The
// caller must also have sent the reads only after it learned that x is committed, because an
// earlier reply may predate the record.
func (m *Merge) Lost(x LSN, replies []*ReadReply) (lost bool, silent []NodeID) {
	if x > m.watermark {
		return false, silent // too early to decide
	}
	absent, answered, last := 0, 0, m.view.History.Last().Epoch
	for i, member := range m.view.Ensemble {
		r := replies[i]
		// A node that has not activated the last epoch cannot tell whether a record is lost. It may
		// still have a copy with an old label, which this view does not accept, and may have lost
		// the copy with the new one. A node in a newer epoch may have passed the record on to other
		// nodes.
		if r == nil || r.From > x || r.Through < x || r.Activated != last {
			silent = append(silent, member.Node)
			continue
		}
		answered++
		if !r.damagedAt(x) {
			absent++
		}
	}
	return absent >= m.view.Qr() || answered == len(m.view.Ensemble), silent
}

func (r *ReadReply) damagedAt(x LSN) bool {
	for _, d := range r.Damaged {
		if d.From <= x && x <= d.To {
			return true
		}
	}
	return false
}

// NextHeld returns the lowest LSN above x for which a reply has a record, or 0.
func NextHeld(x LSN, replies []*ReadReply) LSN {
	next := LSN(0)
	for _, r := range replies {
		if r == nil {
			continue
		}
		for i := range r.Records {
			if l := r.Records[i].LSN; l > x && (next == 0 || l < next) {
				next = l
			}
		}
	}
	return next
}

// Highest returns the highest LSN that any reply mentions. A committed LSN is on Qw members. Among
// any Qr replies, at least one therefore lists the LSN, covers it with a watermark, or reports it
// as damaged. If a node cannot tell how many records it has lost (it is in doubt), Highest adds one
// to the result, because that node may have stored a further record.
func (m *Merge) Highest(replies []*ReadReply) LSN {
	top, more := m.settled(), LSN(0)
	for _, r := range replies {
		if r != nil {
			top = max(top, r.Highest, r.CLSN, r.ArchivedThrough)
			for _, d := range r.Damaged {
				if d.To == MaxLSN {
					top, more = max(top, d.From-1), 1
				} else {
					top = max(top, d.To)
				}
			}
		}
	}
	return top + more
}

// Tail determines a linearizable tail by counting copies of the LSNs in (watermark, highest] (X11).
// An LSN is included if Qw recorded members store it under the same non-void label. It is excluded
// if it could not reach Qw copies even if every silent member stored it. If an LSN is neither
// included nor excluded, "decided" is false and "why" gives the reason. The reader then waits for
// the watermark or for more replies.
//
// The replies slice has one entry per member, which is nil if the member did not reply. The order
// matters: the caller must read the view after it is asked for the tail, and must obtain the
// replies after it has read the view. Tail also passes the replies to Settle.
func (m *Merge) Tail(highest LSN, replies []*ReadReply) (tail LSN, decided bool, why string) {
	m.Settle(replies)
	known := m.settled() // above an LSN of a newer epoch, equal copies may be void
	replies = slices.Clone(replies)
	usable := 0
	for i, r := range replies {
		if r != nil && m.ahead(r) {
			// The node applied a newer history, so it may have dropped copies that were committed
			// under this view. Or the node is lying about its epoch. In both cases it counts as
			// silent.
			replies[i], why = nil, fmt.Sprintf("node %s is at epoch %d, but the metadata showed epoch %d",
				m.view.Ensemble[i].Node, r.Activated, m.view.History.Last().Epoch)
		} else if r != nil {
			usable++
		}
	}
	if why != "" && usable < m.view.Qr() {
		return known, false, why
	}
	for x := known + 1; x <= highest; x++ {
		if x-known > maxLoneWindows*MaxWindow {
			return x - 1, false, fmt.Sprintf("the nodes list more than %d uncommitted records", x-known-1)
		}
		most, silent := m.copies(x, replies)
		switch {
		case most >= m.view.Qw:
		case most+silent < m.view.Qw:
			return x - 1, true, ""
		default:
			return x - 1, false, fmt.Sprintf("LSN %d: %d equal copies, %d nodes silent or in doubt, need %d copies",
				x, most, silent, m.view.Qw)
		}
	}
	return max(highest, known), true, ""
}

// copies returns the size of the largest set of equal copies of x, and the number of members that
// may have another copy.
func (m *Merge) copies(x LSN, replies []*ReadReply) (most, silent int) {
	var labels [MaxEnsemble]Epoch
	var counts [MaxEnsemble]int
	kinds := 0
	for i := range m.view.Ensemble {
		r := replies[i]
		if r == nil {
			silent++
			continue
		}
		var best Epoch
		unrecorded := false
		listed := r.CLSN
		for _, e := range r.Uncommitted {
			listed = max(listed, e.To)
			switch {
			case x < e.From || x > e.To || m.view.History.Void(e.Label, x):
			case e.Label > m.view.History.Last().Epoch:
				unrecorded = true
			default:
				best = max(best, e.Label)
			}
		}
		switch {
		case listed < x && x <= r.Highest:
			silent++ // the list was truncated, so the node may store x
			continue
		case unrecorded:
			// Either a repair by an unrecorded epoch, or our view is out of date. The node's older
			// copy still counts, or an opener that died would hide what was acknowledged.
			silent++
		case best == 0 && r.damagedAt(x):
			silent++ // unknown is not absent (P3)
		}
		if best == 0 {
			continue
		}
		k := 0
		for k < kinds && labels[k] != best {
			k++
		}
		if k == kinds {
			labels[k], counts[k] = best, 0
			kinds++
		}
		counts[k]++
		most = max(most, counts[k])
	}
	return most, silent
}
