package write

import (
	"cmp"
	"context"
	"errors"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/objstore"
)

// Declare implements btrlog.Writer.Declare.
func (w *Writer) Declare(ctx context.Context, mark meta.ProgramMark, d meta.Declaration) error {
	const op = "declare"
	if err := cmp.Or(mark.Check(), d.Check(w.name)); err != nil {
		return failure.Invalid(op, w.name, "%v", err)
	}
	w.mu.Lock()
	isMarked := mark.Kind == "" || w.metadata.Mark.Kind != ""
	isDeclared := w.metadata.Declared.With(d).Equal(w.metadata.Declared)
	w.mu.Unlock()
	if isMarked && isDeclared {
		return nil
	}

	ctx, done := w.client.StepsContext(ctx, op, w.name)
	defer done()
	err := w.client.Catalog.RequireDeclarations(ctx)
	if err == nil {
		return w.client.Finish(op, w.name, w.declare(ctx, mark, d))
	}
	if !errors.Is(err, meta.ErrNotFinalized) {
		return w.client.Finish(op, w.name, err)
	}

	if !isMarked {
		// A node of release 0.7.0 demands the right to delete for a mark.
		if err := w.declare(ctx, mark, meta.Declaration{}); err != nil && !errors.Is(err, objstore.ErrDenied) {
			return w.client.Finish(op, w.name, err)
		}
	}
	if !d.NamesLogs() { // the tools look for the objects of an undeclared log themselves
		return nil
	}
	return w.client.Finish(op, w.name, err)
}

func (w *Writer) declare(ctx context.Context, mark meta.ProgramMark, d meta.Declaration) error {
	catalog := w.client.Catalog
	if d.Whole.Name != "" && d.Whole.ID == 0 { // a later log of that name must get no parts
		whole, err := catalog.Load(ctx, d.Whole.Name)
		if err != nil {
			return err
		}
		d.Whole = whole.Record.Ref()
	}

	log, err := catalog.Declare(ctx, meta.RefTo(w.name, w.id), mark, d, w.isLastUser)
	if err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.metadata.Mark, w.metadata.Declared = log.Record.Mark, log.Record.Declared
	return nil
}

// isLastUser allows for a reopen that has just acquired an epoch.
func (w *Writer) isLastUser(r *meta.LogRecord) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return r.UserEpoch() <= max(w.metadata.Epoch, w.owner.Epoch) || w.nonce != "" && r.OpenNonce == w.nonce
}
