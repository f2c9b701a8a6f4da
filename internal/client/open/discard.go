package open

import (
	"context"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/client/read"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Discard implements btrlog.Client.DiscardLog.
func (c *Client) Discard(ctx context.Context, d meta.Destruction, r protocol.Lost, dryRun bool) error {
	if c.Closed() {
		return failure.Closed(discardOp, d.Name)
	}
	ctx, done := c.StepsContext(ctx, discardOp, d.Name)
	defer done()
	d.Act = meta.Discard
	if meta.IsMirror(d.Kind) { // it repeats a loss that an operator has accepted
		d.Act = meta.AcceptLoss
	}
	if !dryRun {
		return c.Finish(discardOp, d.Name, c.discard(ctx, &d, r))
	}

	rec, err := c.checkDiscard(ctx, &d, r)
	if err == nil {
		err = c.CheckFence(ctx, discardOp, rec)
	}
	return c.Finish(discardOp, d.Name, err)
}

const (
	discardOp = "discard"
	// endPatience limits the look at the log's end before the fence. If a writer has died during
	// an append, only the fence can settle that end.
	endPatience = 2 * time.Second
)

// checkDiscard finds what would refuse the discard, and fences nobody. It sets d.Through.
func (c *Client) checkDiscard(ctx context.Context, d *meta.Destruction, r protocol.Lost) (*meta.LogRecord, error) {
	if err := c.Require(ctx, discardOp, d.Name, conn.Append|conn.Trim); err != nil {
		return nil, err
	}
	log, err := c.Catalog.Load(ctx, d.Name)
	rec := &log.Record
	switch {
	case err != nil:
		return nil, err
	case rec.ID != d.ID:
		return nil, failure.Invalid(discardOp, d.Name, "it has the id %v, and not %v", rec.ID, d.ID)
	case r.From < rec.TrimBefore || r.From > r.To || r.To > protocol.MaxLSN/2:
		return nil, failure.Invalid(discardOp, d.Name, "LSNs %d to %d are no range in a log that begins at %d",
			r.From, r.To, rec.TrimBefore)
	}

	// Only the check of the holds needs the end, so the others need not wait for it.
	if err := d.Decide(rec); err != nil || d.Act == meta.AcceptLoss {
		return rec, err
	}
	tail, known := c.peekAtEnd(ctx, rec)
	if !known {
		tail = r.To
	}
	if err := aimAtEnd(d, r, rec, tail); err != nil {
		return nil, err
	}
	return rec, d.Decide(rec)
}

func (c *Client) peekAtEnd(ctx context.Context, rec *meta.LogRecord) (tail protocol.LSN, known bool) {
	ctx, cancel := context.WithTimeout(ctx, endPatience)
	defer cancel()
	reader, err := read.New(ctx, c.Conn, rec)
	if err == nil {
		tail, err = reader.Tail(ctx)
	}
	return tail, err == nil
}

// aimAtEnd checks that r is the end of a log, and notes in d which records that takes.
func aimAtEnd(d *meta.Destruction, r protocol.Lost, rec *meta.LogRecord, tail protocol.LSN) error {
	// A mirror may learn of its source's loss only after it has copied the records behind it.
	if r.From > tail+1 || r.To < tail && !meta.IsMirror(d.Kind) {
		return failure.Invalid(discardOp, d.Name, "it ends at LSN %d, so LSNs %d to %d are not its end; "+
			"nothing was discarded", tail, r.From, r.To)
	}
	d.Through = 0
	if last := rec.LostRanges().Surviving(min(r.To, tail)); last >= r.From {
		d.Through = last
	}
	return nil
}

// discard fences as maintenance does, so the writer takes its log back if the gate refuses the loss
// or this process dies (P16). A busy writer may also do that before the loss is recorded. If it
// does so every time, the last attempt ends it first.
func (c *Client) discard(ctx context.Context, d *meta.Destruction, r protocol.Lost) error {
	gentleLeft := GentleAttempts
	if d.Act == meta.AcceptLoss {
		gentleLeft = 0 // the writer is the mirror's own
	}
	for ; ; gentleLeft-- {
		// A writer that has come back may have appended. It must not be fenced for a wrong range.
		rec, err := c.checkDiscard(ctx, d, r)
		if err != nil {
			return err
		}

		err = c.attemptDiscard(ctx, d, r, gentleLeft > 0 && CanFenceGently(rec))
		if err == nil {
			return nil
		}
		if kind, _, _ := failure.KindOf(err); kind != failure.ErrFenced || c.hasNewUser(ctx, d.Name) {
			return err
		}
	}
}

// hasNewUser reports whether the log's last open was neither maintenance nor a writer's reopen. It
// assumes so if the metadata cannot be read.
func (c *Client) hasNewUser(ctx context.Context, name string) bool {
	log, err := c.Catalog.Load(ctx, name)
	rec := &log.Record
	return err != nil || rec.Displaced == meta.User{} && !strings.HasPrefix(rec.OpenNonce, meta.ReopenNonce)
}

// attemptDiscard opens the log twice. The first open fences the writer and settles the end of the
// log. Only an install may record a loss, and that is the second. Before that install, the nodes
// learn nothing of the loss, so a writer that comes back finds its log as after any maintenance.
func (c *Client) attemptDiscard(ctx context.Context, d *meta.Destruction, r protocol.Lost, gently bool) error {
	o := Options{NoAppends: true, Kind: d.Kind, Maintenance: gently, loses: d}
	settled, err := c.Takeover(ctx, discardOp, d.Name, &o, nil)
	if err != nil {
		return err
	}

	err = c.giveUpEnd(ctx, o, r, settled)
	if gently {
		return err
	}
	return failure.AfterFence(err)
}

// giveUpEnd records r as lost, if nobody has opened the log since the open with the options o.
func (c *Client) giveUpEnd(ctx context.Context, o Options, r protocol.Lost, settled *Result) error {
	rec := &settled.Metadata
	err := aimAtEnd(o.loses, r, rec, settled.Result.Config.Tail)
	if err != nil {
		return err
	}
	o.vanished = notYetLost(r, rec.LostRanges())
	if len(o.vanished) == 0 {
		return nil
	}

	o.from = rec.Owner()
	if o.Maintenance {
		o.heir = c.Catalog.Nonce()
	}
	recorded, err := c.Takeover(ctx, discardOp, rec.Name, &o, nil)
	if err != nil || o.heir == "" {
		return err
	}

	// The discard has happened, and the nodes learn of it from the next open, whoever makes that.
	announce := Options{NoAppends: true, from: recorded.Metadata.Owner(), inherits: o.heir}
	_, err = c.Takeover(ctx, discardOp, rec.Name, &announce, nil)
	kind, _, _ := failure.KindOf(err)
	if kind == failure.ErrFenced {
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
