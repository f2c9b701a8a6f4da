package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/slowlock"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/own"
)

// settleAfter is how long the writer of a copy must be silent before its undecided end is settled.
const settleAfter = time.Second

// fewRecords is the size of a round that round trips dominate. It need not wait for a slot.
const fewRecords = 16

// pair is a log and its copy, while records flow between them. After an error, close it and open
// another. It is not safe for concurrent use.
type pair struct {
	link           *link
	view           view
	source, target *btrlog.Reader
	out            own.Transcript
	end            protocol.LSN  // of the copy
	breakage       meta.Breakage // what the next round has to report
	stale          bool          // the two records must be read and reconciled again

	// inherited is the comparison that goes on between the rounds, or nil.
	inherited *proof
	notedAt   time.Time
	// The last round has found nothing above completeEnd that was committed before completeAt.
	completeEnd protocol.LSN
	completeAt  time.Time

	led  map[string]bool // the keys of the leading objects that the copy is known to have
	need *own.Need
	// needKnown is false if need must be asked for again.
	needKnown bool
}

// openPair creates the copy if the view has none. The original is Writable or Sealed.
func (l *link) openPair(ctx context.Context, v *view) (_ *pair, err error) {
	p := &pair{link: l, view: *v}
	if p.replica().ID == 0 {
		if err := p.create(ctx); err != nil {
			return nil, err
		}
	}

	if p.source, err = l.from.openReader(ctx, p.original()); err != nil {
		return nil, err
	}
	if p.target, err = l.to.openReader(ctx, p.replica()); err != nil {
		return nil, err
	}

	// The copy's end is settled before the proof, which must also cover a last record that a dead
	// mirror has left undecided.
	end, err := own.SettledTail(ctx, l.to.asMirror(p.replica()), p.target, settleAfter)
	if err != nil {
		return nil, err
	}
	p.end = max(protocol.LSN(end), p.replica().TrimBefore-1)
	if err := p.reconcile(ctx, true); err != nil {
		return nil, err
	}

	// The client is tied to the copy's term, which reconcile may just have raised.
	p.out = own.Transcript{Client: l.to.asMirror(p.replica()), Log: p.target.Info()}
	return p, nil
}

func (p *pair) original() *meta.LogRecord { return &p.view.original.Record }
func (p *pair) replica() *meta.LogRecord  { return &p.view.replica.Record }

func (p *pair) create(ctx context.Context) (err error) {
	role := p.link.from.copyRole(p.original())
	role.Term = unsealed(p.view).original.Record.Role.Term
	role.Broken = meta.Seeding
	p.view.replica, err = limited(ctx, func(ctx context.Context) (meta.Log, error) {
		return p.link.to.catalog.CreateCopy(ctx, p.original(), role)
	})
	if errors.Is(err, meta.ErrDeleted) {
		return p.link.stuckBy(pairs.CopyDeleted, &p.view)
	}
	if err == nil && p.replica().Role.Kind != meta.Copy {
		err = fmt.Errorf("%w: the copy of log %s has got another role", btrlog.ErrFenced, p.original().Name)
	}
	return err
}

// unsealed returns a view as it was before a switch sealed the original. Its term is the one in
// which the original's records were written.
func unsealed(v view) *view {
	role := &v.original.Record.Role
	if role.Kind == meta.Sealed {
		role.Kind = meta.Writable
		role.Term--
	}
	return &v
}

func (p *pair) close(ctx context.Context) { p.out.Close(ctx) }

// adopt takes note that the copy has the records through an LSN, which another writer may have
// appended.
func (p *pair) adopt(ctx context.Context, end protocol.LSN) {
	if end > p.end {
		p.out.Close(ctx)
		p.end = end
	}
}

// facts returns what the pair knows, for pairs.Classify.
func (p *pair) facts() *pairs.Pair {
	facts := p.link.facts(unsealed(p.view))
	facts.Copy.End = p.end
	facts.Copy.HasEnd = true
	return facts
}

// reconcile brings the copy's note and record in line with the original's, or returns the state
// that forbids it. With opening, it also compares the copy's last record.
func (p *pair) reconcile(ctx context.Context, opening bool) (err error) {
	cause := pairs.Classify(p.facts())
	if hasCopyToProve(cause) && (opening || !pairs.Describes(&p.view.note, p.original())) {
		if err := p.prove(ctx, opening); err != nil {
			return err
		}
		cause = pairs.Classify(p.facts())
	}
	if cause == pairs.GivenUp {
		if err := p.noteSurplus(ctx); err != nil {
			return err
		}
	}
	if !cause.Flows() {
		return p.link.stuckBy(cause, &p.view)
	}

	from, to := p.link.from, p.link.to
	original := &unsealed(p.view).original.Record
	role := p.replica().Role
	incomplete := pairs.Lacks(original, p.replica())
	// The term must rise before the first record of the new term, or that would pass for surplus.
	if role.Term != original.Role.Term || role.Cluster != from.id || role.Orphan ||
		incomplete && role.Broken != meta.Incomplete {
		p.view.replica, err = to.amendRole(ctx, p.replica(), func(role *meta.Role) {
			role.Term = original.Role.Term
			role.Next = max(role.Next, original.Role.Next)
			role.Cluster = from.id
			role.Home = from.home
			role.Orphan = false
			if incomplete {
				markIncomplete(role, original, p.replica())
			}
		})
		if err != nil {
			return err
		}
	}

	return p.imitate(ctx, original)
}

// imitate gives the copy its original's settings.
func (p *pair) imitate(ctx context.Context, original *meta.LogRecord) (err error) {
	to := p.link.to
	p.view.replica, err = limited(ctx, func(ctx context.Context) (meta.Log, error) {
		return to.catalog.Imitate(ctx, p.view.replica, original)
	})
	p.breakage = p.replica().Role.Broken
	return err
}

// markIncomplete also notes how much of the copy a promotion can keep.
func markIncomplete(role *meta.Role, original, replica *meta.LogRecord) {
	role.Broken = meta.Incomplete
	role.Intact = cmp.Or(role.Intact, pairs.Intact(original, replica))
}

// tailReading is an end of the original.
type tailReading struct {
	tail protocol.LSN
	// The tail has all that was committed before began, and nothing that was committed after at.
	began, at time.Time
}

// askForTail reads the original's end. Unlike the other methods, it may run beside a round.
func (p *pair) askForTail(ctx context.Context) (tailReading, error) {
	began := time.Now()
	tail, err := p.source.Tail(ctx)
	return tailReading{tail: protocol.LSN(tail), began: began, at: time.Now()}, err
}

// readTail begins a round. It returns the original's end, which is the given one if that is not nil
// and the two records are still as the pair knows them.
func (p *pair) readTail(ctx context.Context, ahead *tailReading) (s tailReading, err error) {
	if ahead != nil {
		s = *ahead
	} else if s, err = p.askForTail(ctx); err != nil {
		return s, err
	}

	if p.stale || !p.source.Info().Updated.Equal(p.original().Updated) {
		if err := p.refresh(ctx); err != nil {
			return s, err
		}
		// The tail must be later than the record, whose trim point the copy is about to note.
		s, err = p.askForTail(ctx)
	}
	s.tail = max(s.tail, p.original().TrimBefore-1)
	return s, err
}

// refresh reads and reconciles the two records.
func (p *pair) refresh(ctx context.Context) (err error) {
	if p.view.original, err = p.link.from.reload(ctx, p.original()); err != nil {
		return err
	}
	if p.view.replica, err = p.link.to.reload(ctx, p.replica()); err != nil {
		return err
	}
	if p.stale { // another program may have been at work on the copy
		if p.view.note, err = p.link.to.loadNote(ctx, p.replica().ID); err != nil {
			return err
		}
	}

	p.needKnown = false
	p.stale = false
	return p.reconcile(ctx, false)
}

// roundHooks is what a round does between the objects and the records.
type roundHooks struct {
	// await waits for the logs that the records need. It is told whether the Need is a new one.
	await func(ctx context.Context, need *own.Need, isNew bool) error
	// transfers, if not nil, limits the rounds that may have much to copy.
	transfers slots
	// broken, if not nil, learns that the round has found the copy broken.
	broken func(meta.Breakage)
}

// copyThrough completes a round.
func (p *pair) copyThrough(ctx context.Context, tail protocol.LSN, hooks roundHooks) error {
	facts := p.facts()
	facts.Source.End = tail
	facts.Source.HasEnd = true
	if tail < p.end && !pairs.Classify(facts).Flows() { // the next open finds the first such record
		return fmt.Errorf("%w: log %s has lost records", btrlog.ErrFenced, p.original().Name)
	}

	if p.end+1 < p.original().TrimBefore {
		if err := p.seed(ctx); err != nil {
			return err
		}
	}
	if err := p.trimBareSeed(ctx); err != nil {
		return err
	}

	if p.breakage != "" && hooks.broken != nil {
		hooks.broken(p.breakage)
	}
	p.breakage = ""

	if p.end < tail {
		if err := p.transfer(ctx, tail, hooks); err != nil {
			return err
		}
	}

	// The trim point is noted last, because it counts only once the copy has all that the original
	// had at that time.
	return p.noteTrim(ctx)
}

// seed lets the copy go on at the original's oldest record. Its own records stay until the trim is
// due, because that trim may be a mistake.
func (p *pair) seed(ctx context.Context) (err error) {
	trimmed := lastTrimmed(p.original())
	// The mirror's own gaps are not in the record that it has.
	if p.view.replica, err = p.link.to.reload(ctx, p.replica()); err != nil {
		return err
	}
	intact := pairs.LastRecord(p.replica(), 1, p.end)

	// The copy is marked as broken before it gets the gap. After a crash in the other order, a
	// promotion would take it for whole.
	p.view.replica, err = p.link.to.amendRole(ctx, p.replica(), func(role *meta.Role) {
		if role.Broken == "" {
			role.Broken = meta.LostPlace
			role.Intact = intact
		}
		role.Seed = trimmed
	})
	if err != nil {
		return err
	}

	p.out.Close(ctx)
	if err := p.link.to.discard(ctx, p.replica(), protocol.Lost{From: p.end + 1, To: trimmed.LSN}); err != nil {
		return err
	}

	p.end = trimmed.LSN
	p.breakage = p.replica().Role.Broken
	p.view.replica, err = p.link.to.reload(ctx, p.replica())
	return err
}

// trimBareSeed trims the gap with which a copy begins, if no record lies before it.
func (p *pair) trimBareSeed(ctx context.Context) error {
	replica := p.replica()
	seed := replica.Role.Seed
	if seed.LSN < replica.TrimBefore || seed.LSN > p.end || pairs.LastRecord(replica, 1, seed.LSN) != 0 {
		return nil
	}
	trimmed, err := p.link.to.trim(ctx, replica, seed)
	if errors.Is(err, btrlog.ErrHeld) { // by a reader of the copy; the upkeep tries again
		return nil
	}
	if err == nil {
		p.view.replica = trimmed
	}
	return err
}

// transfer appends the original's records up to its tail.
func (p *pair) transfer(ctx context.Context, tail protocol.LSN, hooks roundHooks) error {
	proved := p.view.note.Source == p.link.from.id && pairs.Describes(&p.view.note, p.original()) &&
		(p.view.note.Doubt == protocol.Range{} || p.view.note.Inherited)
	if err := assert(proved, "MR16", p.replica()); err != nil {
		return err
	}

	// Records may be read meanwhile, but each append and each gap waits for this. The copy may be
	// promoted at any moment, and must then have all that its records name.
	prepared := slowlock.OnceValue(func() error { return p.prepare(ctx, hooks) })
	defer func() { _ = prepared() }() // it must not outlive the round
	if hooks.transfers == nil || tail-p.end <= fewRecords {
		go func() { _ = prepared() }() // the first records cross the link meanwhile
	} else {
		// The logs that it waits for may need a slot too.
		if err := prepared(); err != nil {
			return err
		}
		if err := hooks.transfers.take(ctx); err != nil {
			return err
		}
		defer hooks.transfers.give()
	}

	out := appender{pair: p, movedAt: time.Now()}
	next := btrlog.LSN(p.end + 1)
	skip := func(lost btrlog.LostRange) error {
		if err := prepared(); err != nil {
			return err
		}
		// A newer gap may belong to a term that the copy has not taken over yet.
		if _, known := p.original().LostRanges().At(protocol.LSN(next)); !known {
			return errNewGap(p.original().Name)
		}

		if err := out.flush(ctx); err != nil {
			return err
		}
		lost.From = next
		next = lost.To + 1
		return p.out.Skip(ctx, lost)
	}

	for r, err := range p.source.CrossingGaps(skip).ScanStored(ctx, next, btrlog.LSN(tail)) {
		if err == nil {
			err = prepared()
		}
		if err == nil {
			err = out.add(ctx, r)
		}
		if err != nil {
			return err
		}
		next = r.LSN + 1
		p.link.counters.records.Add(1)
		p.link.counters.recordBytes.Add(int64(len(r.Data)))
	}

	// The end moves only after the commit, because the note and the report claim it.
	if err := out.flush(ctx); err != nil {
		return err
	}
	if err := p.out.Sync(ctx); err != nil {
		return err
	}
	p.end = protocol.LSN(next - 1)
	return nil
}

// prepare makes sure that the copy has all that the next records may need.
func (p *pair) prepare(ctx context.Context, hooks roundHooks) error {
	// The objects come first, because a new one makes the need unknown again.
	if err := p.copyLeadingObjects(ctx); err != nil {
		return err
	}

	isNew := !p.needKnown
	if err := p.findNeed(ctx); err != nil || p.need == nil || hooks.await == nil {
		return err
	}
	return hooks.await(ctx, p.need, isNew)
}

func (p *pair) findNeed(ctx context.Context) (err error) {
	if !p.needKnown {
		p.need, err = p.link.from.needOf(ctx, p.source)
		p.needKnown = err == nil
	}
	return err
}

// noteTrim remembers how far the original was trimmed when it had no more than the copy. If the
// copy is promoted, the former home is a whole copy unless it has trimmed further.
func (p *pair) noteTrim(ctx context.Context) (err error) {
	point := p.original().TrimBefore
	if point <= max(p.replica().Role.Trimmed, p.replica().TrimBefore) {
		return nil
	}
	p.view.replica, err = p.link.to.amendRole(ctx, p.replica(), func(role *meta.Role) { role.Trimmed = point })
	return err
}
