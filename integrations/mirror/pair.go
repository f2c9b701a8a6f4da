package mirror

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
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
	*link
	original, replica meta.Log
	source, target    *btrlog.Reader
	out               own.Transcript
	end               protocol.LSN  // of the copy
	compared          bool          // the copy's last record was found in the original too
	breakage          meta.Breakage // what the next round has to report
	stale             bool          // the two records must be read and reconciled again

	led  map[string]bool // the keys of the leading objects that the copy is known to have
	need *own.Need
	// needKnown is false if need must be asked for again.
	needKnown bool
}

// openPair creates the copy if its record has no id. The original is Writable or Sealed.
func (l *link) openPair(ctx context.Context, original, replica meta.Log) (_ *pair, err error) {
	name := original.Record.Name
	p := &pair{link: l, original: original, replica: replica}
	if replica.Record.ID == 0 {
		if err := p.create(ctx); err != nil {
			return nil, err
		}
	}
	if p.source, err = l.from.client.OpenReader(ctx, name); err != nil {
		return nil, err
	}
	if p.target, err = l.to.client.OpenReader(ctx, name); err != nil {
		return nil, err
	}
	if id := btrlog.LogID(original.Record.ID); p.source.ID() != id || p.target.ID() != id {
		return nil, fmt.Errorf("%w: log %s was deleted, and its name belongs to a new log", btrlog.ErrFenced, name)
	}
	end, err := own.SettledTail(ctx, l.to.asMirror(&p.replica.Record), p.target, settleAfter)
	if err != nil {
		return nil, err
	}
	p.end = max(protocol.LSN(end), p.replica.Record.TrimBefore-1)
	if err := p.reconcile(ctx); err != nil {
		return nil, err
	}
	p.out = own.Transcript{Client: l.to.asMirror(&p.replica.Record), Log: p.target.Info()}
	return p, nil
}

func (p *pair) create(ctx context.Context) (err error) {
	role := p.from.copyRole(&p.original.Record)
	role.Term = p.term()
	role.Broken = meta.Seeding
	p.replica, err = limited(ctx, func(ctx context.Context) (meta.Log, error) {
		return p.to.catalog.CreateCopy(ctx, &p.original.Record, role)
	})
	if errors.Is(err, meta.ErrDeleted) {
		return stuckf("its copy was deleted, and a cluster never reuses the id of a log; " +
			"use 'btrlog log copy' to give the original a new id")
	}
	if err == nil && p.replica.Record.Role.Kind != meta.Copy {
		err = fmt.Errorf("%w: the copy of log %s has got another role", btrlog.ErrFenced, p.original.Record.Name)
	}
	return err
}

// term returns the term in which the original's records were written.
func (p *pair) term() uint64 {
	role := p.original.Record.Role
	if role.Kind == meta.Sealed {
		return role.Term - 1
	}
	return role.Term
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

// reconcile brings the copy's record in line with the original's.
func (p *pair) reconcile(ctx context.Context) (err error) {
	original := p.original.Record
	original.Role.Term = p.term()
	if _, found := surplus(&original, &p.replica.Record, p.end); found {
		return errSurplus
	}
	role := p.replica.Record.Role
	incomplete := lacks(&original, &p.replica.Record)
	// The term must rise before the first record of the new term, or that would pass for surplus.
	if role.Term != original.Role.Term || role.Cluster != p.from.id || role.Orphan ||
		incomplete && role.Broken != meta.Incomplete {
		p.replica, err = p.to.amendRole(ctx, &p.replica.Record, func(role *meta.Role) {
			role.Term = original.Role.Term
			role.Next = max(role.Next, original.Role.Next)
			role.Cluster = p.from.id
			role.Home = p.from.home
			role.Orphan = false
			if incomplete {
				role.Broken = meta.Incomplete
			}
		})
		if err != nil {
			return err
		}
	}
	p.breakage = p.replica.Record.Role.Broken
	p.replica, err = limited(ctx, func(ctx context.Context) (meta.Log, error) {
		return p.to.catalog.Imitate(ctx, p.replica, &original)
	})
	return err
}

// sighting is an end of the original.
type sighting struct {
	tail protocol.LSN
	// The tail has all that was committed before began, and nothing that was committed after at.
	began, at time.Time
}

// sight asks for the original's end. Unlike the other methods, it may run beside a round.
func (p *pair) sight(ctx context.Context) (sighting, error) {
	began := time.Now()
	tail, err := p.source.Tail(ctx)
	return sighting{tail: protocol.LSN(tail), began: began, at: time.Now()}, err
}

// readTail begins a round. It returns the original's end, which is the given one if that is not nil
// and the two records are still as the pair knows them.
func (p *pair) readTail(ctx context.Context, ahead *sighting) (s sighting, err error) {
	if ahead != nil {
		s = *ahead
	} else if s, err = p.sight(ctx); err != nil {
		return s, err
	}
	if p.stale || !p.source.Info().Updated.Equal(p.original.Record.Updated) {
		if err := p.refresh(ctx); err != nil {
			return s, err
		}
		// The tail must be later than the record, whose trim point the copy is about to note.
		s, err = p.sight(ctx)
	}
	s.tail = max(s.tail, p.original.Record.TrimBefore-1)
	return s, err
}

// refresh reads and reconciles the two records.
func (p *pair) refresh(ctx context.Context) (err error) {
	if p.original, err = p.from.reload(ctx, &p.original.Record); err != nil {
		return err
	}
	if p.replica, err = p.to.reload(ctx, &p.replica.Record); err != nil {
		return err
	}
	p.needKnown = false
	p.stale = false
	return p.reconcile(ctx)
}

// gate is what a round does between the objects and the records.
type gate struct {
	// await waits for the logs that the records need. It is told whether the Need is a new one.
	await func(ctx context.Context, need *own.Need, isNew bool) error
	// transfers, if not nil, limits the rounds that may have much to copy.
	transfers slots
	// broken, if not nil, learns that the round has found the copy broken.
	broken func(meta.Breakage)
}

// copyThrough completes a round.
func (p *pair) copyThrough(ctx context.Context, tail protocol.LSN, g gate) error {
	if tail < p.end {
		return errDiverged
	}
	if p.end+1 < p.original.Record.TrimBefore {
		if err := p.seed(ctx); err != nil {
			return err
		}
	}
	if err := p.trimBareSeed(ctx); err != nil {
		return err
	}
	if p.breakage != "" && g.broken != nil {
		g.broken(p.breakage)
	}
	p.breakage = ""
	if p.end < tail {
		if err := p.transfer(ctx, tail, g); err != nil {
			return err
		}
	}
	return p.noteTrim(ctx)
}

// seed lets the copy go on at the original's oldest record. Its own records stay until the trim is
// due, because that trim may be a mistake.
func (p *pair) seed(ctx context.Context) (err error) {
	trimmed := lastTrimmed(&p.original.Record)
	// The mirror's own gaps are not in the record that it has.
	if p.replica, err = p.to.reload(ctx, &p.replica.Record); err != nil {
		return err
	}
	intact := lastRecord(&p.replica.Record, 1, p.end)
	p.replica, err = p.to.amendRole(ctx, &p.replica.Record, func(role *meta.Role) {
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
	if err := p.to.discard(ctx, &p.replica.Record, protocol.Lost{From: p.end + 1, To: trimmed.LSN}); err != nil {
		return err
	}
	p.end = trimmed.LSN
	p.breakage = p.replica.Record.Role.Broken
	p.compared = true
	p.replica, err = p.to.reload(ctx, &p.replica.Record)
	return err
}

// trimBareSeed trims the gap with which a copy begins, if no record lies before it.
func (p *pair) trimBareSeed(ctx context.Context) error {
	replica := &p.replica.Record
	seed := replica.Role.Seed
	if seed.LSN < replica.TrimBefore || seed.LSN > p.end || lastRecord(replica, 1, seed.LSN) != 0 {
		return nil
	}
	trimmed, err := p.to.trim(ctx, replica, seed)
	if errors.Is(err, btrlog.ErrHeld) { // by a reader of the copy; the upkeep tries again
		return nil
	}
	if err == nil {
		p.replica = trimmed
	}
	return err
}

// transfer appends the original's records up to its tail.
func (p *pair) transfer(ctx context.Context, tail protocol.LSN, g gate) error {
	prepared := sync.OnceValue(func() error { return p.prepare(ctx, g) })
	defer func() { _ = prepared() }() // it must not outlive the round
	if g.transfers == nil || tail-p.end <= fewRecords {
		go func() { _ = prepared() }() // the first records cross the link meanwhile
	} else {
		// The logs that it waits for may need a slot too.
		if err := prepared(); err != nil {
			return err
		}
		if err := g.transfers.take(ctx); err != nil {
			return err
		}
		defer g.transfers.give()
	}
	next := btrlog.LSN(p.end + 1)
	skip := func(lost btrlog.LostRange) error {
		if err := prepared(); err != nil {
			return err
		}
		// A newer gap may belong to a term that the copy has not taken over yet.
		if _, known := p.original.Record.LostRanges().At(protocol.LSN(next)); !known {
			return fmt.Errorf("%w: log %s has got a new gap", btrlog.ErrFenced, p.original.Record.Name)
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
			err = p.out.Append(ctx, r)
		}
		if err != nil {
			return err
		}
		next = r.LSN + 1
		p.counters.records.Add(1)
		p.counters.recordBytes.Add(int64(len(r.Data)))
	}
	if err := p.out.Sync(ctx); err != nil {
		return err
	}
	p.end = protocol.LSN(next - 1)
	return nil
}

// prepare makes sure that the copy has all that the next records may need.
func (p *pair) prepare(ctx context.Context, g gate) error {
	if err := p.compare(ctx); err != nil {
		return err
	}
	if err := p.copyLeadingObjects(ctx); err != nil {
		return err
	}
	isNew := !p.needKnown
	if err := p.findNeed(ctx); err != nil || p.need == nil || g.await == nil {
		return err
	}
	return g.await(ctx, p.need, isNew)
}

// compare checks once that the copy ends with a record of the original.
func (p *pair) compare(ctx context.Context) error {
	last := lastRecord(&p.replica.Record, p.original.Record.TrimBefore, p.end)
	if p.compared || last == 0 {
		p.compared = true
		return nil
	}
	err := sameRecord(ctx, p.source, p.target, last)
	p.compared = err == nil
	return err
}

func (p *pair) findNeed(ctx context.Context) (err error) {
	if !p.needKnown {
		p.need, err = p.needOf(ctx, p.source)
		p.needKnown = err == nil
	}
	return err
}

// needOf returns the logs to which the records of a log refer, or nil.
func (l *link) needOf(ctx context.Context, source *btrlog.Reader) (*own.Need, error) {
	site := own.Site{Client: l.from.client, Info: source.Info(), Reader: source}
	for _, format := range l.formats {
		if format.Needs == nil {
			continue
		}
		if need, err := format.Needs(ctx, site); need != nil || err != nil {
			return need, err
		}
	}
	return nil, nil
}

// noteTrim remembers how far the original was trimmed when it had no more than the copy. If the
// copy is promoted, the former home is a whole copy unless it has trimmed further.
func (p *pair) noteTrim(ctx context.Context) (err error) {
	point := p.original.Record.TrimBefore
	if point <= max(p.replica.Record.Role.Trimmed, p.replica.Record.TrimBefore) {
		return nil
	}
	p.replica, err = p.to.amendRole(ctx, &p.replica.Record, func(role *meta.Role) { role.Trimmed = point })
	return err
}
