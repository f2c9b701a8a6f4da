package takeover

import (
	"context"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// DiscardOp names a discard in errors.
const DiscardOp = "discard"

// gentleAttempts is how often a deletion or a discard fences as maintenance does, and so lets a
// busy writer take its log back.
const gentleAttempts = 8

// canFenceGently reports whether maintenance may open a log.
func canFenceGently(rec *meta.LogRecord) bool { return rec.Ensemble != "" }

// Discard records the end of a log as lost.
//
// It fences as maintenance does, so the writer takes its log back if the gate refuses the loss or
// this process dies (P16). A busy writer may also do that before the loss is recorded. If it does
// so every time, the last attempt ends it first.
func (c *Client) Discard(ctx context.Context, d meta.Destruction, r protocol.Lost) error {
	gentleLeft := gentleAttempts
	if meta.IsMirror(d.Kind) {
		gentleLeft = 0 // the writer is the mirror's own
	}
	for ; ; gentleLeft-- {
		// A writer that has come back may have appended. It must not be fenced for a wrong range.
		rec, err := c.CheckDiscard(ctx, &d, r)
		if err != nil {
			return err
		}

		err = c.attemptDiscard(ctx, &d, r, gentleLeft > 0 && canFenceGently(rec))
		if !isFenced(err) || c.hasNewUser(ctx, d.Name) {
			return err
		}
	}
}

// CheckDiscard finds what would refuse the discard, and fences nobody. It completes d.
func (c *Client) CheckDiscard(ctx context.Context, d *meta.Destruction, r protocol.Lost) (*meta.LogRecord, error) {
	d.Act = meta.Discard
	if meta.IsMirror(d.Kind) { // it repeats a loss that an operator has accepted
		d.Act = meta.AcceptLoss
	}
	log, err := c.catalog.Load(ctx, d.Name)
	rec := &log.Record
	switch {
	case err != nil:
		return nil, err
	case rec.ID != d.ID:
		return nil, failure.Invalid(DiscardOp, d.Name, "it has the id %v, and not %v", rec.ID, d.ID)
	case r.From < rec.TrimBefore || r.From > r.To || r.To > protocol.MaxLSN/2:
		return nil, failure.Invalid(DiscardOp, d.Name, "LSNs %d to %d are no range in a log that begins at %d",
			r.From, r.To, rec.TrimBefore)
	}

	// Only the check of the holds needs the end, so the others need not wait for it.
	if err := d.Decide(rec); err != nil || d.Act == meta.AcceptLoss {
		return rec, err
	}
	tail, known := c.host.Tail(ctx, rec)
	if !known {
		tail = r.To
	}
	if err := aimAtEnd(d, r, rec, tail); err != nil {
		return nil, err
	}
	return rec, d.Decide(rec)
}

// aimAtEnd checks that r is the end of a log, and notes in d which records that takes.
func aimAtEnd(d *meta.Destruction, r protocol.Lost, rec *meta.LogRecord, tail protocol.LSN) error {
	// A mirror may learn of its source's loss only after it has copied the records behind it.
	if r.From > tail+1 || r.To < tail && !meta.IsMirror(d.Kind) {
		return failure.Invalid(DiscardOp, d.Name, "it ends at LSN %d, so LSNs %d to %d are not its end; "+
			"nothing was discarded", tail, r.From, r.To)
	}
	d.Through = 0
	if last := rec.LostRanges().Surviving(min(r.To, tail)); last >= r.From {
		d.Through = last
	}
	return nil
}

// hasNewUser reports whether the log's last open was neither maintenance nor a writer's reopen. It
// assumes so if the metadata cannot be read.
func (c *Client) hasNewUser(ctx context.Context, name string) bool {
	log, err := c.catalog.Load(ctx, name)
	rec := &log.Record
	return err != nil || rec.Displaced == meta.User{} && rec.Purpose() != meta.ForReopen
}

// attemptDiscard opens the log twice. The first open fences the writer and settles the end of the
// log. Only an install may record a loss, and that is the second. Before that install, the nodes
// learn nothing of the loss, so a writer that comes back finds its log as after any maintenance.
func (c *Client) attemptDiscard(ctx context.Context, d *meta.Destruction, r protocol.Lost, gently bool) error {
	p := plan{op: DiscardOp, name: d.Name, admit: d.Decide, gate: d}
	if gently {
		p.purpose = meta.ForDiscard
	}
	settled, _, err := c.open(ctx, p)
	if err != nil {
		return err
	}

	err = c.giveUpEnd(ctx, p, r, settled)
	if gently || err == nil {
		return err
	}
	return failure.AfterFence(err)
}

// giveUpEnd records r as lost, if nobody has opened the log since the open with the plan p.
func (c *Client) giveUpEnd(ctx context.Context, p plan, r protocol.Lost, settled *Result) error {
	rec := &settled.Metadata
	if err := aimAtEnd(p.gate, r, rec, settled.Opened.Config.Tail); err != nil {
		return err
	}
	p = p.following(rec.Owner())
	if p.vanished = notYetLost(r, rec.LostRanges()); len(p.vanished) == 0 {
		return nil
	}
	if p.purpose.IsMaintenance() {
		p.successor = c.catalog.Nonce()
	}
	recorded, _, err := c.open(ctx, p)
	if err != nil || p.successor == "" {
		return err
	}

	// The discard has happened, and the nodes learn of it from the next open, whoever makes that.
	_, _, err = c.open(ctx, plan{op: p.op, name: p.name, from: recorded.Metadata.Owner(), inherits: p.successor})
	if isFenced(err) {
		return nil
	}
	return err
}

// notYetLost returns the parts of r that lie in none of the recorded ranges.
func notYetLost(r protocol.Lost, recorded protocol.LostRanges) (parts protocol.LostRanges) {
	for next := r.From; next <= r.To; {
		if old, ok := recorded.At(next); ok {
			next = old.To + 1
			continue
		}
		last := min(r.To, recorded.Next(next)-1)
		parts = append(parts, protocol.Lost{From: next, To: last, Skipped: r.Skipped})
		next = last + 1
	}
	return parts
}
