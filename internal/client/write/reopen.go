package write

import (
	"context"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
)

// Reopen implements btrlog.Writer.Reopen.
func (w *Writer) Reopen(ctx context.Context, to takeover.Write) error {
	const op = "reopen"
	if to.AcceptLoss != nil {
		return failure.Invalid(op, w.name, "AcceptLoss needs OpenWriter; a live writer has lost no records")
	}
	o := takeover.Write{Target: to.Target}
	ctx, done := w.client.StepsContext(ctx, op, w.name)
	defer done()
	select {
	case w.reopen <- struct{}{}:
		defer func() { <-w.reopen }()
	case <-ctx.Done():
		return w.client.Finish(op, w.name, failure.Waited(op, w.name, ctx,
			"waiting for another move of the log to end"))
	}
	if err := o.Check(op, w.name); err != nil {
		return err
	}
	w.mu.Lock()
	failed, closing := w.err, w.closing
	w.mu.Unlock()
	switch {
	case failed != nil:
		out := *failed
		out.Op = op
		return &out
	case closing:
		return failure.Closed(op, w.name)
	}
	err := w.move(ctx, op, o.Target)
	if err == nil {
		w.opens.EndReplace(w.id, to.Replace)
	}
	return err
}

// move reopens the log. If maintenance gets in the way, move starts over (P16). Callers hold
// w.reopen.
func (w *Writer) move(ctx context.Context, op string, to takeover.Target) error {
	err := w.moveOnce(ctx, op, to)
	kind, _, _ := failure.KindOf(err)
	for kind == failure.ErrFenced {
		// Only the metadata tells maintenance from a new writer.
		displaced, failed := w.displaced(ctx)
		if failed != nil {
			err, kind = failed, failure.ErrUnavailable
		}
		if !displaced {
			break
		}
		err = w.moveOnce(ctx, op, to)
		kind, _, _ = failure.KindOf(err)
	}
	if err == nil {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err == nil && (kind == failure.ErrFenced || kind == failure.ErrNotFound) {
		w.fail(err)
	}
	w.progress.step, w.progress.err = takeover.Acquiring, err
	if w.reopening && needsStore(err) {
		w.mendSoon() // the writer goes on when the store does, even if no caller repeats the move
	}
	err = w.client.Finish(op, w.name, err)
	if e, ok := err.(*failure.Error); ok && w.reopening {
		e.Unknown, e.Retryable = true, w.err == nil && e.Kind != failure.ErrInvalid
	}
	return err
}

func (w *Writer) moveOnce(ctx context.Context, op string, to takeover.Target) error {
	w.mu.Lock()
	rec := w.metadata
	w.mu.Unlock()
	res, err := w.opens.Reopen(ctx, op, &rec, to, w)
	if err != nil {
		return err
	}
	return w.resume(ctx, res)
}

// Raise completes a Reopen's request for a new epoch. If the previous request had an unknown
// outcome, raise reuses its nonce (P1). Otherwise the writer could mistake its own epoch for that
// of another writer.
func (w *Writer) Raise(r meta.Raise) meta.Raise {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.nonce == "" {
		w.nonce = r.Nonce
	}
	if !w.reopening && !w.machine.Displaced() {
		w.progress.err = nil // it is from an earlier outage
	}
	r.Nonce, r.From = w.nonce, w.owner
	r.Known = nil // it may predate the previous attempt
	return r
}

// TokenTaken records the writer's new epoch before any node learns of it. The writer then knows
// that its own Reopen causes the "fenced" replies that follow.
func (w *Writer) TokenTaken(owner meta.Owner) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err != nil {
		return w.err
	}
	return w.tokenTakenLocked(owner)
}

func (w *Writer) tokenTakenLocked(owner meta.Owner) error {
	if w.nonce != owner.Nonce {
		return nil // a read of the metadata has found the token first
	}
	w.nonce, w.owner, w.reopening, w.progress.step = "", owner, true, takeover.Acquiring
	w.mending.tokenUntil = w.client.Now() + protocol.Time(moveTimeout)
	return w.machine.TokenTaken(owner.Epoch)
}

// resume switches the writer to the new epoch and wakes waiting appends.
func (w *Writer) resume(ctx context.Context, res *takeover.Result) error {
	peers := w.connect(ctx, res)
	w.mu.Lock()
	if w.err != nil {
		defer w.mu.Unlock()
		return w.err
	}
	now := w.client.Now()
	if err := w.machine.Reopened(now, res.Opened.Config); err != nil {
		w.mu.Unlock()
		return err
	}
	w.setPeers(peers, res.Opened.Config.Qw)
	w.metadata, w.result, w.times, w.reopening = res.Metadata, res.Opened, res.Times, false
	w.sealed, w.mending.unfinished, w.firstEpoch, w.progress = false, false, 0, progress{}
	w.machine.SetFlushAge(res.Metadata.Settings().FlushAgeMS)
	w.optionsAt = now
	w.tracer.current.lsn = 0
	w.space.wakeFirst()
	w.advanceAndUnlock()
	return nil
}
