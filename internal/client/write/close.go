package write

import (
	"context"

	"github.com/btrlog/btrlog/internal/client/failure"
)

// Close implements btrlog.Writer.Close.
func (w *Writer) Close(ctx context.Context) error {
	const op = "close"
	ctx, done := w.client.CallContext(ctx)
	defer done()
	w.mu.Lock()
	w.closing = true
	w.patience.watch()
	w.space.fail()
	w.advanceAndUnlock()

	w.client.Transport.BeginWait()
	defer w.client.Transport.EndWait()
	w.patience.await(ctx, w.drained, w.done)
	w.mu.Lock()
	if !w.closed {
		w.closed = true
		w.closeErr = w.release(op, ctx)
	}
	err, ended := w.closeErr, w.callbacks.ended
	w.mu.Unlock()
	if ended != nil {
		select {
		case <-ended:
		case <-ctx.Done():
		}
	}
	if err == nil {
		return nil
	}
	return err
}

// release ends the writer after Close has finished waiting, and returns the result of Close.
// Callers hold mu.
func (w *Writer) release(op string, ctx context.Context) *failure.Error {
	select {
	case <-w.drained:
		w.end(&failure.Error{Kind: failure.ErrClosed, Op: op, Log: w.name, Epoch: w.machine.Epoch()})
		return nil
	default:
	}
	if w.err != nil { // fenced, lost, or the client was closed
		out := *w.err
		out.Op, out.Retryable = op, false
		return &out
	}
	out := w.undrained(op, ctx)
	w.end(&failure.Error{
		Kind:    failure.ErrClosed,
		Op:      op,
		Log:     w.name,
		Epoch:   out.Epoch,
		From:    out.From,
		To:      out.To,
		Unknown: out.Unknown,
	})
	return out
}

// undrained returns the error for a Close that timed out or was cancelled. Callers hold mu.
func (w *Writer) undrained(op string, ctx context.Context) *failure.Error {
	e := failure.Waited(op, w.name, ctx, "waiting for all records to commit and for %d nodes to confirm the commit",
		w.result.Config.Qw)
	e.Epoch, e.Retryable = w.machine.Epoch(), false // the writer is released
	if next := w.machine.Next(); next-1 > w.machine.Committed() {
		e.From, e.To, e.Unknown = w.machine.Committed()+1, next-1, true
	}
	return w.addNodeStatus(e)
}

// drain seals a closing writer's segment once all records are committed. It closes w.drained when a
// quorum has confirmed the watermark. Callers hold mu.
func (w *Writer) drain() {
	moving := w.progress.fenced || w.reopening && w.progress.err == nil // a move that cannot begin is not awaited
	if w.machine.Committed() != w.machine.Next()-1 || moving {
		return
	}
	if !w.sealed {
		w.sealed = true
		w.machine.Finish()
	}
	if w.machine.Settled() {
		select {
		case <-w.drained:
		default:
			close(w.drained)
		}
	}
}
