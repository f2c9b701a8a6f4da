package protocol

import (
	"fmt"
	"slices"
	"sort"
	"strings"
)

// AcceptLoss is the owner's consent to open a log even though some of its records are permanently
// lost (P5). The open starts like any other. It gives up a record only if all of these conditions
// hold:
//
//   - Every recorded node that is not in Gone has replied.
//   - The Wait period has passed with no new information from any node.
//   - The record is missing from an archive listing that began at least Lag after the open started.
//   - No recorded node reports the record as archived.
//
// The open can give up only two things:
//
//   - Committed LSNs above archived-through, if they are missing from both the nodes and the
//     archive. They become lost ranges in the log's metadata.
//   - The requirement that a read quorum must decide the tail. Let T be the highest LSN that any
//     source reports. Every record found up to T counts as committed and is copied to the new nodes
//     under its own label. Records missing below T are lost. Unless Qr recorded nodes confirm that
//     the log ends at T, the next LossSkip LSNs are recorded as lost too. The reason is that an
//     earlier writer may have assigned and acknowledged those LSNs, and may still be unfenced.
//
// R is thus above every LSN that may have been assigned, and no record is renumbered. Two
// guarantees no longer hold. The records in the lost ranges are gone, and S5 does not apply to a
// writer that was not fenced. If that writer reaches Qw of the abandoned nodes, it keeps
// acknowledging records that are not in the log. Other clients are unaffected: the new ensemble
// contains no abandoned node, and every member that already knew the log has promised the new
// epoch.
type AcceptLoss struct {
	// Gone lists the recorded incarnations that the open does not wait for.
	Gone []Incarnation
	// Wait is how long the open must have made no progress before it gives up records.
	Wait Time
	// Lag is the longest time by which listings of the object store may lag behind writes. A node
	// in Gone may have written an object just before the open began. Listings may omit that object
	// until Lag has passed.
	Lag Time
	// Repeats means that every writer of the log repeats the records of another cluster. No LSN is
	// skipped then. An unfenced writer can only store the same bytes, and the next one must go on
	// with the next LSN.
	Repeats bool
}

// ArchiveNode is the node name that stands for the archive. An open that accepts loss treats the
// archive as one more source of copies.
const ArchiveNode NodeID = ""

// archiveIncarnation represents the archive among the contacts. It has no vote (P4). Its copies are
// the archived records that lie above the watermark of their own object, and so are not proven to
// be committed.
const archiveIncarnation = ^Incarnation(0)

// ArchiveRead asks the driver to read records from the archive. The driver selects them as it does
// for a cold read, using History and the watermark B (P8). The driver itself decides where the
// records lie within segments. It returns them in a FetchReply that echoes Fetch.Req and
// Fetch.Incarnation, and it lists unreadable records in Damaged.
type ArchiveRead struct {
	Fetch   Fetch
	B       LSN
	History History
}

// lossState is the additional state of an open that accepts loss.
type lossState struct {
	begun, progress Time
	late            bool // the initial wait for all nodes has expired
	listingWanted   bool // the driver must list the archive
	listing         bool
	listedProgress  Time       // value of progress when the listing was requested
	askedAt         Time       // when the listing was requested
	listedAt        Time       // askedAt of the last listing that succeeded
	listed          bool       // the archive was listed after the last progress
	proven          []Range    // LSNs that objects prove committed, ascending and disjoint
	committed       LSN        // highest watermark of any object
	tail            bool       // the tail was given up
	lost            LostRanges // the recorded ranges plus those that this open gave up
	why             string     // why nothing is given up yet
	read            *ArchiveRead
	// Any open may list the archive to check a node's report. everAsked means that a listing has
	// ended, and everListed that one has succeeded.
	everAsked, everListed bool
}

// provenEnd returns the highest LSN that a listed object proves committed, or 0.
func (l *lossState) provenEnd() LSN {
	if len(l.proven) == 0 {
		return 0
	}
	return l.proven[len(l.proven)-1].To
}

// requestListing asks the driver for a listing, unless one is under way.
func (o *Opener) requestListing() {
	if l := &o.loss; !l.listing {
		l.listingWanted, l.listing, l.listedProgress, l.askedAt = true, true, l.progress, o.now
	}
}

// PendingListing reports whether the driver must list the archive, and returns the LSN above which
// to list. It returns each request only once. The driver passes the result to Listed.
func (o *Opener) PendingListing() (after LSN, ok bool) {
	ok, o.loss.listingWanted = o.loss.listingWanted, false
	if !ok {
		return 0, false
	}
	if o.stage == StageFence {
		o.computeBounds()
	}
	return min(o.archived, o.agreedArchived()), true
}

// PendingRead returns the archive read that the driver must perform now, or nil. It returns each
// request only once.
func (o *Opener) PendingRead() *ArchiveRead {
	r := o.loss.read
	o.loss.read = nil
	return r
}

// Listed delivers the listing that PendingListing requested. The listing must include every object
// that ends above the requested LSN. If err is not nil, the open gives up nothing and requests
// another listing.
func (o *Opener) Listed(now Time, objects []ArchivedObject, err error) {
	if o.finished() {
		return
	}
	o.now, o.loss.listing, o.loss.everAsked = now, false, true
	if err != nil {
		o.loss.why = fmt.Sprintf("cannot list the archive: %v", err)
		return
	}
	o.loss.listed, o.loss.proven, o.loss.committed = o.loss.listedProgress == o.loss.progress, nil, 0
	// Only a success may set listedAt. Otherwise an early listing would pass for a late one.
	o.loss.listedAt = o.loss.askedAt
	first := !o.loss.everListed
	o.loss.everListed = true
	held := &OpenReply{Log: o.cfg.Log, Epoch: o.cfg.Epoch, Incarnation: archiveIncarnation}
	for _, a := range objects {
		end := min(a.Last, a.CLSN)
		o.loss.committed = max(o.loss.committed, a.CLSN)
		if end >= a.First {
			o.loss.proven = append(o.loss.proven, Range{a.First, end})
		}
		if a.Last > end {
			held.Held = append(held.Held, Extent{max(a.First, end+1), a.Last, a.Label})
		}
	}
	o.loss.proven = joined(o.loss.proven)
	sort.SliceStable(held.Held, func(i, j int) bool {
		a, b := &held.Held[i], &held.Held[j]
		return a.From < b.From || a.From == b.From && a.Label < b.Label
	})
	if c := o.contact(archiveIncarnation); c != nil {
		c.reply = held
	} else if o.cfg.Loss != nil {
		o.contacts = append(o.contacts,
			contact{member: Member{Node: ArchiveNode, Incarnation: archiveIncarnation}, reply: held})
	}
	if o.stage == StageRepair {
		o.advance() // the listing may have revealed new objects
	} else if o.stage == StageFence && first && len(o.Disputed()) > 0 {
		o.decide()
	}
	o.considerLoss()
}

// listingComplete reports whether the last listing is certain to include every object that existed
// when the open began. If not, it records the reason and periodically requests another listing.
// Early listings are useful because they may find the missing records.
func (o *Opener) listingComplete() bool {
	sure := o.loss.begun + o.cfg.Loss.Lag
	if Mutated(o.cfg.Rules.LoseUnlisted) {
		sure = o.loss.begun
	}
	if o.loss.listed && o.loss.listedAt >= sure || Mutated(o.cfg.Rules.LoseUnasked) {
		return true
	}
	if o.now < sure {
		const second = 1000 * Millisecond
		o.loss.why = fmt.Sprintf("no record is given up for another %d s, because listings of the object store may "+
			"lag by %d s",
			(sure-o.now+second-1)/second, (o.cfg.Loss.Lag+second-1)/second)
	}
	if o.loss.listing || o.loss.listed && o.now < min(sure, o.loss.listedAt+max(o.cfg.Loss.Wait, o.cfg.Loss.Lag/16)) {
		return false
	}
	o.requestListing()
	return false
}

// noteProgress restarts the wait for AcceptLoss.Wait, because the open has learned something new.
func (o *Opener) noteProgress() { o.loss.progress, o.loss.listed, o.loss.why = o.now, false, "" }

// doneWaiting reports whether the open may decide. An open that accepts loss first waits until
// every node not in Gone has replied or timed out.
func (o *Opener) doneWaiting() bool {
	return o.cfg.Loss == nil || o.loss.late || len(o.silent()) == 0
}

// silent lists the recorded nodes that have not replied and are not in Gone.
func (o *Opener) silent() []string {
	var out []string
	for i := range o.contacts {
		if c := &o.contacts[i]; c.recorded && c.reply == nil &&
			!slices.Contains(o.cfg.Loss.Gone, c.member.Incarnation) {
			out = append(out, string(c.member.Node))
		}
	}
	return out
}

// considerLoss gives up unrecoverable records once the conditions of AcceptLoss are met.
func (o *Opener) considerLoss() {
	if o.cfg.Loss == nil || o.finished() || o.now-o.loss.progress < o.cfg.Loss.Wait ||
		o.stage != StageFence && !(o.stage == StageRepair && o.copyMissing) {
		return
	}
	if s := o.silent(); len(s) > 0 && !Mutated(o.cfg.Rules.LoseUnasked) {
		o.loss.why = fmt.Sprintf("nothing is given up while %s may answer", strings.Join(s, ", "))
		return
	}
	for i := range o.contacts {
		if c := &o.contacts[i]; c.reply != nil && c.member.Incarnation != archiveIncarnation &&
			c.reply.Through < MaxLSN {
			o.loss.why = fmt.Sprintf("nothing is given up: %s holds more than it can list", c.member.Node)
			return
		}
	}
	if !o.listingComplete() {
		return
	}
	var err error
	if o.stage == StageFence {
		err = o.giveUpTail()
	} else {
		err = o.giveUp(o.copyAt, o.b)
	}
	if err != nil {
		o.fail(fmt.Errorf("open of log %s: %w", o.cfg.Log, err))
		return
	}
	o.noteProgress()
	o.advance()
}

// giveUpTail decides B, R and T when decide cannot. Either no read quorum confirms where the log
// ends, or the tail contains LSNs that no node can read.
func (o *Opener) giveUpTail() error {
	for i := range o.contacts {
		o.contacts[i].owes = 0 // no tail is fetched, so nothing would prove the claim
	}
	o.computeBounds()
	o.b = max(o.b, o.loss.committed)
	t := o.b
	for i := range o.contacts {
		c := &o.contacts[i]
		if c.reply == nil {
			continue
		}
		top := o.highestHeld(c.reply)
		if o.isVoter(c) {
			top = max(top, o.committedAt(c))
		}
		for _, d := range c.reply.Damaged {
			if d.To < MaxLSN { // doubt has no upper bound to use
				top = max(top, d.To)
			}
		}
		if top > max(o.recordedB(), o.loss.committed)+LossSkip { // it could use up the log's LSNs (LY7)
			return fmt.Errorf("%w: node %s reports LSN %d, which no writer can have reached: stop that node and "+
				"declare it gone", ErrUnavailable, c.member.Node, top)
		}
		t = max(t, top)
	}
	// A read quorum must confirm that the log ends here. A node in doubt cannot confirm that.
	_, _, absent := o.survey(t + 1)
	decided := absent >= o.qr()
	for x := o.b + 1; decided && x <= t; x = o.sameVotesThrough(x) + 1 {
		if _, copies, absent := o.survey(x); copies == 0 && absent >= o.qr() {
			t = x - 1 // later LSNs cannot have been committed
		}
	}
	o.loss.tail = true
	o.beginCopies(min(o.archived, o.agreedArchived()) + 1)
	if err := o.giveUp(o.archived+1, t); err != nil {
		return err
	}
	o.b = t
	if !decided && !o.cfg.Loss.Repeats && !Mutated(o.cfg.Rules.NoLossSkip) {
		if t > MaxLSN/2 {
			return fmt.Errorf("LSN %d is too high to skip %d LSNs", t, LossSkip)
		}
		o.b = t + LossSkip
		lost, err := o.loss.lost.With(LostRanges{{From: t + 1, To: o.b, Epoch: o.cfg.Epoch, Skipped: true}})
		if err != nil {
			return err
		}
		o.loss.lost = lost
	}
	// [R, T] must not have holes, so leave it empty. All records found are copied under their own
	// labels instead of being repaired.
	o.r, o.t, o.choices, o.fetched = o.b+1, o.b, nil, nil
	o.stage, o.missing = StageFetch, nil
	return o.addToHistory()
}

// sameVotesThrough returns an LSN up to which the votes on x still apply: below it, no voter stops
// listing a copy and no voter changes to "absent". A scan can skip ahead to that LSN. The number of
// steps then depends on the number of entries in the replies, however large their LSNs are.
func (o *Opener) sameVotesThrough(x LSN) LSN {
	end := MaxLSN
	for i := range o.contacts {
		c := &o.contacts[i]
		if !o.isVoter(c) {
			continue
		}
		last := o.heldThrough(c.reply, x)
		if last < x {
			last = c.reply.ArchivedThrough
			for _, d := range c.reply.Damaged {
				if d.From <= x {
					last = max(last, d.To)
				}
			}
		}
		if last >= x {
			end = min(end, last)
		}
	}
	return end
}

// giveUp marks the LSNs that notFound returns for [from, to] as lost.
func (o *Opener) giveUp(from, to LSN) error {
	missing := o.notFound(from, to)
	if len(missing) == 0 {
		return nil
	}
	budget := MaxLost - len(o.loss.lost) - 1 // reserve one range for the skipped LSNs
	missing, ok := coalesce(missing, o.loss.lost, max(budget, 0))
	if !ok {
		return fmt.Errorf("the log would have more than %d lost ranges: trim it", MaxLost)
	}
	var more LostRanges
	for _, m := range missing {
		more = append(more, Lost{From: m.From, To: m.To, Epoch: o.cfg.Epoch})
	}
	lost, err := o.loss.lost.With(more)
	o.loss.lost = lost
	return err
}

// newLost returns the ranges that this open has given up.
func (o *Opener) newLost() LostRanges {
	var out LostRanges
	for _, l := range o.loss.lost {
		if l.Epoch == o.cfg.Epoch {
			out = append(out, l)
		}
	}
	return out
}

// notFound returns the LSNs in [from, to] that are in no reply, not proven by the archive, and not
// already lost.
func (o *Opener) notFound(from, to LSN) []Range {
	have := slices.Clone(o.loss.proven)
	for i := range o.contacts {
		c := &o.contacts[i]
		if c.reply == nil {
			continue
		}
		for _, e := range c.reply.Held {
			if end := min(e.To, o.cfg.History.VoidFrom(e.Label)-1); end >= e.From {
				have = append(have, Range{e.From, end})
			}
		}
	}
	for _, l := range o.loss.lost {
		have = append(have, Range{l.From, l.To})
	}
	return uncovered(from, to, have)
}

// skipThrough returns the end of the lost or archived range that contains x. Such a range need not
// be copied. It returns x − 1 if there is none.
func (o *Opener) skipThrough(x LSN) LSN {
	if l, ok := o.loss.lost.At(x); ok {
		return l.To
	}
	if r, ok := rangeAt(o.loss.proven, x); ok {
		return r.To
	}
	if r, ok := rangeAt(o.believed, x); ok {
		return r.To
	}
	return x - 1
}

// undoLoss reverts a loss that is not recorded yet, because a late node may have the missing
// records. The copies already sent to the new nodes do no harm, because they belong to the log
// whatever the open decides next. The open sends them again.
func (o *Opener) undoLoss() {
	if len(o.newLost()) == 0 && !o.loss.tail {
		return
	}
	o.loss.lost = o.cfg.Lost
	o.fetching, o.repairs, o.copyMissing = nil, nil, false
	for i := range o.contacts {
		o.contacts[i].repaired, o.contacts[i].pace = 0, pace{}
	}
	if o.loss.tail {
		o.loss.tail = false
		o.redecide()
		return
	}
	o.stage = StageFetch
	o.beginCopies(o.copyFrom())
}
