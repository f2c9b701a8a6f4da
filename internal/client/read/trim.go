package read

import (
	"context"
	"errors"

	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Owner is a writer that trims.
type Owner interface {
	// Owns reports whether the log's last user is this writer.
	Owns(last meta.User) bool
	// TrimRefused tells the writer that the metadata names another owner.
	TrimRefused()
}

// Trimmer says who trims.
type Trimmer struct {
	Kind   string // see meta.Mark
	Writer Owner  // nil unless a writer trims
}

// Trim implements btrlog.Client.Trim.
func Trim(ctx context.Context, c *conn.Conn, name string, before protocol.LSN, kind string) error {
	const op = "trim"
	if c.Closed() {
		return failure.Closed(op, name)
	}
	ctx, done := c.StepsContext(ctx, op, name)
	defer done()
	r, err := Load(ctx, c, name)
	if err != nil {
		return c.Finish(op, name, err)
	}
	tail, err := r.tail(ctx, op)
	if err != nil {
		return c.Finish(op, name, err)
	}
	if before > tail+1 {
		return failure.Invalid(op, name, "cannot trim below LSN %d: the log is committed up to %d", before, tail)
	}
	return c.Finish(op, name, r.Trim(ctx, op, before, Trimmer{Kind: kind}))
}

// TrimPosition trims the records below a position, with the reader that open returns.
func TrimPosition(
	ctx context.Context, c *conn.Conn, name string, before protocol.Position, by Trimmer,
	open func(context.Context) (*Reader, error),
) error {
	const op = "trim"
	if c.Closed() {
		return failure.Closed(op, name)
	}
	ctx, done := c.StepsContext(ctx, op, name)
	defer done()
	r, err := open(ctx)
	if err != nil {
		return c.Finish(op, name, err)
	}
	s, err := r.seek(ctx, op, before)
	if err == nil && s.below.LSN != 0 {
		err = RecordTrim(ctx, c, name, r.id, s.below.LSN+1, s.below, by)
	}
	return c.Finish(op, name, err)
}

// Trim moves the trim point. In a log with positions, it saves the position of the last trimmed
// record. Damage must not prevent a trim, so if that record is unreadable, trim may save the
// position of the last readable record instead.
func (r *Reader) Trim(ctx context.Context, op string, before protocol.LSN, by Trimmer) (err error) {
	var mark protocol.Mark
	if r.positions && before > 1 {
		if mark, err = r.MarkAt(ctx, op, before-1, true); err != nil {
			return err
		}
	}
	return RecordTrim(ctx, r.client, r.name, r.id, before, mark, by)
}

// RecordTrim writes the trim point. If a writer trims, it must still own the log at that write.
func RecordTrim(
	ctx context.Context, c *conn.Conn, name string, id protocol.LogID, before protocol.LSN, mark protocol.Mark,
	by Trimmer,
) error {
	var owns func(meta.User) bool
	if by.Writer != nil {
		owns = by.Writer.Owns
	}
	admit := func(r *meta.LogRecord) error { return r.AdmitTrim(by.Kind) }
	log, err := c.Catalog.TrimOwned(ctx, name, id, before, mark, owns, admit)
	switch {
	case err == nil:
		c.NoteTrim(id, log.Record.TrimBefore)
	case by.Writer != nil && errors.Is(err, meta.ErrFenced):
		by.Writer.TrimRefused()
	}
	return err
}
