package protocol

import (
	"fmt"
	"slices"
	"sort"
	"strings"
)

// AcceptLoss is the owner's consent to an open that continues without records that are lost for
// good (P5). The open starts like any other. It gives something up only when every recorded node
// that is not Gone has answered, nobody has reported anything new for Wait, and the archive does
// not have it either, in a look that began at least Lag after the open. Records that a recorded
// node calls archived are never given up.
//
// It gives up two things, and nothing else:
//
//   - Committed LSNs above archived-through that no answer holds and the archive lacks. They become
//     lost ranges of the record.
//   - The decision of the tail by a read quorum. Let T be the last LSN that anybody names.
//     Everything found up to T, at nodes or in the archive, counts as committed and is copied to
//     the new nodes under its own label; what is missing below T is lost. If fewer than Qr knowing
//     nodes have promised, LossSkip LSNs after T are skipped and recorded as lost, too: an earlier
//     writer may have assigned them, they may have been acknowledged, and that writer may not be
//     fenced.
//
// So R is above every LSN that may have been assigned, and nothing is renumbered. Two guarantees no
// longer hold: the records of the recorded ranges are gone, and S5 does not hold for a writer that
// was not fenced. If that writer reaches Qw of the nodes that were given up, it continues to
// acknowledge records that are not in the log. Nobody else relies on these acknowledgements: the
// ensemble that the CAS installs has none of those nodes, and each of its other nodes that knows
// the log has promised.
type AcceptLoss struct {
	// Gone are the recorded incarnations that are not waited for.
	Gone []Incarnation
	// Wait is how long nobody must have said anything new.
	Wait Time
	// Lag is the longest time by which listings of the object store may lag behind writes. An
	// object that a gone node wrote just before the open began may be missing from every listing
	// until then.
	Lag Time
}

// ArchiveNode is the name under which an open that may lose records asks the archive for copies, as it asks nodes.
const ArchiveNode NodeID = ""

// archiveIncarnation stands for the archive among the contacts. It knows nothing in the sense of P4 and holds what unproven copies
// of objects there are.
const archiveIncarnation = ^Incarnation(0)

// ArchiveRead asks the driver for records of the archive: it answers with a FetchReply of the Fetch's Req and Incarnation, with records
// served under the watermark B and the history, as to a cold reader (P8), in segments of its own making; what cannot be read is Damaged.
type ArchiveRead struct {
	Fetch   Fetch
	B       LSN
	History History
}

// lossState is what an open that may lose records keeps beyond the others.
type lossState struct {
	begun, progress Time
	late            bool // it has waited for everybody for long enough to begin with
	look            bool // the driver must look at the archive
	looking         bool
	lookSince       Time       // progress when it was asked to
	lookedAt        Time       // when it was asked to
	looked          bool       // since the last progress
	proven          []Range    // what objects prove, ascending and disjoint
	committed       LSN        // highest LSN that objects know committed
	tail            bool       // the tail was given up
	lost            LostRanges // those of the record, and what was given up
	why             string     // why nothing is given up yet
	read            *ArchiveRead
}

// PendingLook takes the question what the archive holds above an LSN; the driver answers with Looked.
func (o *Opener) PendingLook() (after LSN, ok bool) {
	ok, o.loss.look = o.loss.look, false
	return o.archived, ok
}

// PendingRead takes a read of the archive, or nil.
func (o *Opener) PendingRead() *ArchiveRead {
	r := o.loss.read
	o.loss.read = nil
	return r
}

// Looked tells what the archive holds: every object that ends above the LSN that PendingLook named. An err other than nil says
// that it could not be looked at: then nothing is given up, and it is asked for again.
func (o *Opener) Looked(now Time, objects []ArchivedObject, err error) {
	if o.over() {
		return
	}
	o.now, o.loss.looking = now, false
	if err != nil {
		o.loss.why = fmt.Sprintf("the archive cannot be looked at: %v", err)
		return
	}
	o.loss.looked, o.loss.proven, o.loss.committed = o.loss.lookSince == o.loss.progress, nil, 0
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
	} else {
		o.contacts = append(o.contacts, contact{member: Member{Node: ArchiveNode, Incarnation: archiveIncarnation}, reply: held})
	}
	if o.stage == StageRepair {
		o.work() // with what was not listed before
	}
	o.considerLoss()
}

// mayTrustLook reports whether the last look at the archive has shown every object that existed
// when the open began. If not, it sets the reason, and requests further looks until a listing must
// be complete: whatever is found need not be given up.
func (o *Opener) mayTrustLook() bool {
	sure := o.loss.begun + o.cfg.Loss.Lag
	if Mutated(o.cfg.Rules.LoseUnlisted) {
		sure = o.loss.begun
	}
	if o.loss.looked && o.loss.lookedAt >= sure || Mutated(o.cfg.Rules.LoseUnasked) {
		return true
	}
	if o.now < sure {
		const second = 1000 * Millisecond
		o.loss.why = fmt.Sprintf("no record is given up for another %d s, because listings of the object store may "+
			"lag by %d s",
			(sure-o.now+second-1)/second, (o.cfg.Loss.Lag+second-1)/second)
	}
	if o.loss.looking || o.loss.looked && o.now < min(sure, o.loss.lookedAt+max(o.cfg.Loss.Wait, o.cfg.Loss.Lag/16)) {
		return false
	}
	if o.stage == StageFence {
		o.floor()
	}
	o.loss.look, o.loss.looking, o.loss.lookSince, o.loss.lookedAt = true, true, o.loss.progress, o.now
	return false
}

// noteProgress: somebody has said something new.
func (o *Opener) noteProgress() { o.loss.progress, o.loss.looked, o.loss.why = o.now, false, "" }

// hearsEveryone reports whether an open that may lose records may decide: all that are not gone have answered, or have had the
// time to.
func (o *Opener) hearsEveryone() bool {
	return o.cfg.Loss == nil || o.loss.late || len(o.silent()) == 0
}

// silent lists the recorded nodes that have not answered and are not given up as gone.
func (o *Opener) silent() []string {
	var out []string
	for i := range o.contacts {
		if c := &o.contacts[i]; c.recorded && c.reply == nil && !slices.Contains(o.cfg.Loss.Gone, c.member.Incarnation) {
			out = append(out, string(c.member.Node))
		}
	}
	return out
}

// considerLoss gives up what cannot be had, if it is time to.
func (o *Opener) considerLoss() {
	if o.cfg.Loss == nil || o.over() || o.now-o.loss.progress < o.cfg.Loss.Wait || o.stage != StageFence && !(o.stage == StageRepair && o.unfound) {
		return
	}
	if s := o.silent(); len(s) > 0 && !Mutated(o.cfg.Rules.LoseUnasked) {
		o.loss.why = fmt.Sprintf("nothing is given up while %s may answer", strings.Join(s, ", "))
		return
	}
	for i := range o.contacts {
		if c := &o.contacts[i]; c.reply != nil && c.member.Incarnation != archiveIncarnation && c.reply.Through < MaxLSN {
			o.loss.why = fmt.Sprintf("nothing is given up: %s holds more than it can list", c.member.Node)
			return
		}
	}
	if !o.mayTrustLook() {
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
	o.work()
}

// giveUpTail decides B, R and T without a read quorum that says where the log ends, or behind LSNs that nobody can read.
func (o *Opener) giveUpTail() error {
	o.floor()
	o.b = max(o.b, o.loss.committed)
	t := o.b
	for i := range o.contacts {
		c := &o.contacts[i]
		if c.reply == nil {
			continue
		}
		for _, e := range c.reply.Held {
			if end := min(e.To, o.cfg.History.VoidFrom(e.Label)-1); end >= e.From {
				t = max(t, end)
			}
		}
		for _, d := range c.reply.Damaged {
			if d.To < MaxLSN { // a node in doubt names no LSN
				t = max(t, d.To)
			}
		}
	}
	// A read quorum must say that the log ends here. A node that may have lost its latest writes
	// cannot.
	_, _, absent := o.survey(t + 1)
	decided := absent >= o.qr()
	for x := o.b + 1; decided && x <= t; x++ {
		if _, copies, absent := o.survey(x); copies == 0 && absent >= o.qr() {
			t = x - 1 // what is behind cannot have been committed
		}
	}
	o.loss.tail = true
	o.beginCopies(o.archived + 1)
	if err := o.giveUp(o.archived+1, t); err != nil {
		return err
	}
	o.b = t
	if !decided && !Mutated(o.cfg.Rules.NoLossSkip) {
		if t > MaxLSN/2 {
			return fmt.Errorf("LSN %d leaves no room to skip %d", t, LossSkip)
		}
		o.b = t + LossSkip
		lost, err := o.loss.lost.With(LostRanges{{From: t + 1, To: o.b, Epoch: o.cfg.Epoch, Skipped: true}})
		if err != nil {
			return err
		}
		o.loss.lost = lost
	}
	// Everything found is copied under the label that it has and nothing repaired: no hole may be left in [R, T].
	o.r, o.t, o.choices, o.fetched = o.b+1, o.b, nil, nil
	o.stage, o.missing = StageFetch, ""
	return o.addToHistory()
}

// giveUp notes as lost what of [from, to] no answer holds and the archive does not prove.
func (o *Opener) giveUp(from, to LSN) error {
	missing := o.notFound(from, to)
	if len(missing) == 0 {
		return nil
	}
	budget := MaxLost - len(o.loss.lost) - 1 // one for what is skipped
	missing, ok := fewer(missing, o.loss.lost, max(budget, 0))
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

// newLost is what this open has given up.
func (o *Opener) newLost() LostRanges {
	var out LostRanges
	for _, l := range o.loss.lost {
		if l.Epoch == o.cfg.Epoch {
			out = append(out, l)
		}
	}
	return out
}

// notFound returns what of [from, to] no answer holds, the archive does not prove, and is not lost already.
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

// settled returns the LSN up to which nothing has to be copied from x on, because it is lost or in the archive; below x if x is
// neither.
func (o *Opener) settled(x LSN) LSN {
	if l, ok := o.loss.lost.At(x); ok {
		return l.To
	}
	p := o.loss.proven
	if i := sort.Search(len(p), func(i int) bool { return p[i].To >= x }); i < len(p) && p[i].From <= x {
		return p[i].To
	}
	return x - 1
}

// undoLoss begins again with an answer that came after something was given up and before it was recorded: what that node holds
// need not be lost. What was sent to the new nodes is of the log whatever is decided now, and is sent again.
func (o *Opener) undoLoss() {
	if len(o.newLost()) == 0 && !o.loss.tail {
		return
	}
	o.loss.lost = o.cfg.Lost
	o.fetching, o.repairs, o.unfound = nil, nil, false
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
