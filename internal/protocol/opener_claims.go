package protocol

import (
	"fmt"
	"sort"
)

// This file checks what nodes tell an opener, because one of them may lie (LY4 to LY7).
//
// The opener cannot simply take the value that most nodes report, because an honest node may be the
// only one that knows the watermark. Nor can it simply drop a value that a read quorum denies,
// because that quorum may consist of the liar and a node that has missed records. The opener
// therefore accepts a denied claim as far as the claiming node can prove it. Archived objects count
// as proof, and so does delivering the last records.

// DefaultPatience is the value that clients use for OpenerConfig.Patience.
const DefaultPatience = 1000 * Millisecond

// maxLoneWindows limits the length of a tail, measured in windows, when only one node lists the
// tail and too few other nodes have replied to deny it. An honest node's tail is longer than one
// window only if it includes repairs from opens that did not complete.
const maxLoneWindows = 8

// standing is what an open has learned about the reliability of one node.
type standing struct {
	disputed bool // a read quorum denies an LSN that the node reports as committed
	owes     LSN  // if disputed: the node must deliver the window of records that ends here
	lowered  bool // owes has been lowered once
	wasted   Time // spent on recovery reads that brought little or nothing, since the last good one
	checked  bool // the metadata was requested because of a refusal by this node
}

// wellFormed reports whether an honest node could have sent r. The rest of the opener relies on
// Held being sorted, and on the LSNs being small enough that arithmetic on them cannot overflow.
func (r *OpenReply) wellFormed() bool {
	for i, e := range r.Held {
		if e.From == 0 || e.From > e.To || e.To > MaxLSN || e.Label == 0 || e.Label > r.Epoch ||
			i > 0 && e.From < r.Held[i-1].From {
			return false
		}
	}
	return max(r.CLSN, r.ArchivedThrough) < MaxLSN
}

func (o *Opener) window() LSN {
	if o.cfg.Settings.Window == 0 {
		return MaxWindow
	}
	return LSN(o.cfg.Settings.Window)
}

// recordedB returns the highest LSN that the metadata alone shows to be committed.
func (o *Opener) recordedB() LSN {
	b := max(o.cfg.Trimmed, o.cfg.History.Floor()-1)
	if last := o.cfg.History.Last(); last.Start > 0 && !Mutated(o.cfg.Rules.IgnoreRecordedStart) {
		b = max(b, last.Start-1)
	}
	// A recorded range lies below the last start. One that this open is to record may skip LSNs.
	if n := len(o.cfg.Lost); n > 0 && o.cfg.Lost[n-1].Epoch == o.cfg.Epoch {
		b = max(b, o.cfg.Lost[n-1].To)
	}
	return b
}

// archivedAt returns c's archived-through, as far as the open believes it.
func (o *Opener) archivedAt(c *contact) LSN {
	if c.disputed {
		return min(c.reply.ArchivedThrough, o.loss.provenEnd())
	}
	return c.reply.ArchivedThrough
}

// committedAt returns the highest LSN that c reports as committed, as far as the open believes it.
// A disputed node that delivers a record proves that the LSN was assigned, and thus that the LSN
// one window below is committed.
func (o *Opener) committedAt(c *contact) LSN {
	if c.disputed {
		return max(o.archivedAt(c), c.owes-min(c.owes, o.window()))
	}
	return max(c.reply.CLSN, c.reply.ArchivedThrough)
}

// agreedArchived returns the archived-through that two nodes report. An open uses this value, and
// never a higher one from a single node, when it lets nodes drop records or decides not to copy
// records (LY6).
func (o *Opener) agreedArchived() LSN {
	var first, second LSN
	for i := range o.contacts {
		if c := &o.contacts[i]; c.reply != nil && (c.recorded || o.cfg.Patience > 0) {
			a := o.archivedAt(c)
			first, second = max(first, a), max(second, min(first, a))
		}
	}
	if o.cfg.Patience == 0 || o.cfg.Qw == 1 || Mutated(o.cfg.Rules.BelieveLoneArchived) {
		second = first
	}
	return max(second, o.cfg.Trimmed, o.cfg.History.Floor()-1)
}

// loneArchived returns the highest archived-through of any voter, up to B.
func (o *Opener) loneArchived() (through LSN) {
	for i := range o.contacts {
		if c := &o.contacts[i]; o.isVoter(c) {
			through = max(through, o.archivedAt(c))
		}
	}
	return min(through, o.b)
}

// awaitsNodes reports whether the open should wait for the recorded nodes that have not replied.
// The first call that finds such a node starts the wait, which lasts at most Patience.
func (o *Opener) awaitsNodes() bool { return o.awaitsNodesUntil(&o.patientUntil, o.cfg.Patience) }

// awaitsNodesUntil is like awaitsNodes for a wait of its own, whose end it keeps in until.
func (o *Opener) awaitsNodesUntil(until *Time, patience Time) bool {
	for i := range o.contacts {
		if c := &o.contacts[i]; c.recorded && !o.replied(c.member.Node) && patience > 0 {
			if *until == 0 {
				*until = o.now + min(patience, (o.cfg.Deadline-o.now)/2)
			}
			if o.now >= *until {
				return false
			}
			o.resendAt = min(o.resendAt, *until)
			return true
		}
	}
	return false
}

// checkClaims reports whether the highest LSN that any voter reports as committed may become B
// (LY4). It disputes each claim that a read quorum denies. It returns false if the open must wait.
func (o *Opener) checkClaims() bool {
	for !Mutated(o.cfg.Rules.BelieveWatermarks) {
		c, top, second := o.highestClaim()
		if c == nil || c.disputed {
			break
		}
		gap := o.unconfirmed(c, second, top)
		if gap == 0 {
			break
		}
		wait := o.awaitsNodes()
		if !wait && (o.denied(gap) || o.denied(top)) {
			c.disputed, c.owes = true, min(c.reply.CLSN, o.highestHeld(c.reply))
			continue
		}
		if wait || top-second > LossSkip && o.cfg.Qw > 1 {
			o.missing = fmt.Errorf("node %s reports LSN %d as committed, and no other node confirms LSN %d",
				c.member.Node, top, gap)
			return false
		}
		break // the nodes that could confirm or deny it are down, so this node may be the only witness
	}
	for i := range o.contacts {
		c := &o.contacts[i]
		if c.disputed && !o.loss.everListed && c.reply.ArchivedThrough > o.agreedArchived() {
			o.missing = fmt.Errorf("node %s reports LSN %d as archived; checking the archive",
				c.member.Node, c.reply.ArchivedThrough)
			o.requestListing()
			return false
		}
	}
	return true
}

// highestClaim finds the highest LSN that a voter reports as committed. It returns that voter, the
// LSN, and the highest committed LSN according to all other sources. The voter is nil if none
// reports more than the metadata shows.
func (o *Opener) highestClaim() (voter *contact, top, second LSN) {
	top = o.recordedB()
	second = top
	for i := range o.contacts {
		if c := &o.contacts[i]; o.isVoter(c) {
			k := o.committedAt(c)
			if second = max(second, min(top, k)); k > top {
				voter, top = c, k
			}
		}
	}
	return voter, top, second
}

// unconfirmed returns the first LSN in (second, top] that no voter except c stores or has archived,
// or 0. Even if two voters agree on the LSN top, one of the voters must still have that record,
// because a faulty writer may have sent both of them the same false watermark.
func (o *Opener) unconfirmed(c *contact, second, top LSN) LSN {
	for x := min(second+1, top); x <= top; {
		end := x - 1
		for i := range o.contacts {
			if u := &o.contacts[i]; o.isVoter(u) && (u != c || second == top) {
				end = max(end, o.archivedAt(u), o.heldThrough(u.reply, x))
			}
		}
		if end < x {
			return x
		}
		x = end + 1
	}
	return 0
}

// denied reports whether a read quorum of nodes reports x as absent. If so, either x is not
// committed or one of these nodes is lying.
func (o *Opener) denied(x LSN) bool {
	_, _, absent := o.survey(x)
	return absent >= o.qr()
}

// heldThrough returns the end of the longest non-void extent that contains x, or x − 1.
func (o *Opener) heldThrough(r *OpenReply, x LSN) LSN {
	end := x - 1
	for _, e := range r.Held[:sort.Search(len(r.Held), func(i int) bool { return r.Held[i].From > x })] {
		if e.To > end {
			end = max(end, min(e.To, o.cfg.History.VoidFrom(e.Label)-1))
		}
	}
	return end
}

// highestHeld returns the highest LSN of which r lists a non-void copy, or 0.
func (o *Opener) highestHeld(r *OpenReply) (top LSN) {
	for _, e := range r.Held {
		if end := min(e.To, o.cfg.History.VoidFrom(e.Label)-1); end >= e.From {
			top = max(top, end)
		}
	}
	return top
}

// tailVerdict is what the votes say about one LSN above B.
type tailVerdict uint8

const (
	undecided tailVerdict = iota
	inTail
	beyondTail
)

// judge decides whether x belongs to the tail, and under which label (P5). A copy that only one
// node lists belongs to the tail even if a read quorum reports the LSN as absent (X1). There are
// two exceptions: the copy is more than a window above B, or the node fails to deliver it (LY5).
// Dropping such a copy is safe, because an LSN that a read quorum calls absent is not committed.
func (o *Opener) judge(x LSN) (Epoch, tailVerdict) {
	label, copies, absent := o.survey(x)
	denied := absent >= o.qr()
	if copies == 0 || Mutated(o.cfg.Rules.QuorumOfAbsents) && denied {
		if denied {
			return 0, beyondTail
		}
		o.missing = fmt.Errorf("LSN %d: no copy, %d nodes report it absent, need %d", x, absent, o.qr())
		return 0, undecided
	}
	if copies > 1 || Mutated(o.cfg.Rules.BelieveLoneCopies) {
		return label, inTail
	}
	c, _ := o.bestSource(x, o.isVoter)
	far := x-max(o.b, min(c.owes, x)) > o.window()
	switch {
	case denied && (far || o.suspect(c)):
		return 0, beyondTail
	case far && (o.awaitsNodes() || x-o.b > maxLoneWindows*o.window()):
		o.missing = fmt.Errorf("LSN %d: only node %s has a copy, more than a window above LSN %d; "+
			"%d nodes report it absent, need %d", x, c.member.Node, o.b, absent, o.qr())
		return 0, undecided
	}
	return label, inTail
}

// lowerDebts lowers the claim of each disputed node if the tail ends before the records that would
// prove the claim. It reports whether it lowered any claim. The first time, a node's claim is
// lowered to the end of the tail. The second time, the claim is discarded.
func (o *Opener) lowerDebts(tail LSN) (lowered bool) {
	for i := range o.contacts {
		if c := &o.contacts[i]; c.owes > tail {
			if c.owes = tail; c.lowered {
				c.owes = 0
			}
			c.lowered, lowered = true, true
		}
	}
	return lowered
}

// suspect reports whether c has wasted so much time that the open prefers any other source.
func (o *Opener) suspect(c *contact) bool {
	return o.cfg.Patience > 0 && c.wasted >= o.cfg.Patience && !Mutated(o.cfg.Rules.AwaitAnySource)
}

// distrust returns a score by which the sources of a record are ranked; lower is better. The score
// is zero for every source that is not suspect.
func (o *Opener) distrust(c *contact) Time {
	if o.suspect(c) {
		return c.wasted
	}
	return 0
}

// bestSource considers the given contacts that list a non-void copy of x, and returns the most
// trusted one, or nil. Among equally trusted contacts, the highest label wins. All non-void copies
// of an LSN have the same bytes.
func (o *Opener) bestSource(x LSN, among func(*contact) bool) (best *contact, label Epoch) {
	for i := range o.contacts {
		c := &o.contacts[i]
		if !among(c) {
			continue
		}
		e, a := o.answer(c.reply, x)
		if a == Present && (best == nil || o.distrust(c) < o.distrust(best) ||
			o.distrust(c) == o.distrust(best) && e > label) {
			best, label = c, e
		}
	}
	return best, label
}

func (c *contact) hasReplied() bool { return c.reply != nil }

// reconsider runs after c has wasted time on the read f. If the open now has a better choice than
// to ask c for the same copy again, it continues with that choice and reports true.
func (o *Opener) reconsider(c *contact, f *fetchCall) bool {
	if !o.suspect(c) {
		return false
	}
	if f.copying {
		best, label := o.bestSource(f.from, (*contact).hasReplied)
		if label == f.label && !(o.suspect(best) && f.from <= o.loneArchived()) {
			return false
		}
		o.fetching = nil
		o.advance()
		return true
	}
	if label, verdict := o.judge(f.from); c.owes == 0 && verdict == inTail && label == f.label {
		return false
	}
	c.owes, o.fetching = 0, nil
	o.redecide()
	return true
}

// believeArchived handles a committed LSN x that only one node reports as archived and that no
// archive listing has shown. If no reliable node has a copy of x, the open believes the report,
// because doing so cannot cause any further loss. The result is false while the open is waiting for
// nodes that may have a copy.
func (o *Opener) believeArchived(x LSN) bool {
	if o.awaitsNodes() {
		o.missing = fmt.Errorf("only one node reports LSN %d as archived, and the archive does not list it", x)
		return false
	}
	end := o.loneArchived()
	for i := range o.contacts {
		if c := &o.contacts[i]; c.reply != nil && !o.suspect(c) {
			held := c.reply.Held
			if k := sort.Search(len(held), func(k int) bool { return held[k].From > x }); k < len(held) {
				end = min(end, held[k].From-1)
			}
		}
	}
	o.believed = withRange(o.believed, Range{x, end})
	return true
}

// Disputed lists the nodes that reported an LSN as committed although a read quorum reported it as
// absent. There are three possible causes: the listed node is faulty, a member of that quorum is
// faulty, or a writer has sent a false watermark.
func (o *Opener) Disputed() (nodes []NodeID) {
	for i := range o.contacts {
		if c := &o.contacts[i]; c.disputed {
			nodes = append(nodes, c.member.Node)
		}
	}
	return nodes
}
