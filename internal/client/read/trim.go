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

// Trimmer says who trims, and on what terms. Its Destruction has the log's name.
type Trimmer struct {
	meta.Destruction
	Writer Owner // nil unless a writer trims
	DryRun bool
}

// load opens the log that is to be trimmed. If by has no id, the name decides, here and only here.
func (by *Trimmer) load(ctx context.Context, c *conn.Conn) (*Reader, error) {
	if err := c.Require(ctx, "trim", by.Name, conn.Trim); err != nil {
		return nil, err
	}
	r, err := Load(ctx, c, by.Name)
	if err == nil && by.ID != 0 && by.ID != r.id {
		return nil, &failure.Error{Kind: failure.ErrNotFound, Err: meta.ErrReplaced}
	}
	return r, err
}

// Trim implements btrlog.Client.TrimLog.
func Trim(ctx context.Context, c *conn.Conn, before protocol.LSN, by Trimmer) error {
	const op = "trim"
	name := by.Name
	if c.Closed() {
		return failure.Closed(op, name)
	}
	ctx, done := c.StepsContext(ctx, op, name)
	defer done()
	r, err := by.load(ctx, c)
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
	return c.Finish(op, name, r.Trim(ctx, op, before, by))
}

// TrimPosition trims the records below a position, and returns the LSN that follows them. It uses
// the reader that open returns, or a new one if open is nil.
func TrimPosition(
	ctx context.Context, c *conn.Conn, before protocol.Position, by Trimmer,
	open func(context.Context) (*Reader, error),
) (protocol.LSN, error) {
	const op = "trim"
	name := by.Name
	if c.Closed() {
		return 0, failure.Closed(op, name)
	}
	ctx, done := c.StepsContext(ctx, op, name)
	defer done()
	if open == nil {
		open = func(ctx context.Context) (*Reader, error) { return by.load(ctx, c) }
	}
	r, err := open(ctx)
	if err != nil {
		return 0, c.Finish(op, name, err)
	}
	s, err := r.seek(ctx, op, before)
	if err != nil {
		return 0, c.Finish(op, name, err)
	}
	if s.below.LSN != 0 {
		err = RecordTrim(ctx, c, r.id, s.below.LSN+1, s.below, by)
	}
	return s.below.LSN + 1, c.Finish(op, name, err)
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
	return RecordTrim(ctx, r.client, r.id, before, mark, by)
}

// RecordTrim writes the trim point. If a writer trims, it must still own the log at that write.
func RecordTrim(
	ctx context.Context, c *conn.Conn, id protocol.LogID, before protocol.LSN, mark protocol.Mark, by Trimmer,
) error {
	d := by.Destruction
	d.Act = meta.Trim
	d.ID = id
	d.Through = max(before, 1) - 1
	if by.Writer != nil {
		d.Reason = func(r *meta.LogRecord) error { return r.RequireUser("trim", by.Writer.Owns) }
	}
	if by.DryRun {
		log, err := c.Catalog.Load(ctx, d.Name)
		if err == nil {
			_, err = d.DecideTrim(&log.Record)
		}
		return err
	}
	log, err := c.Catalog.TrimAsDecided(ctx, d, mark)
	switch {
	case err == nil:
		c.NoteTrim(id, log.Record.TrimBefore)
	case by.Writer != nil && errors.Is(err, meta.ErrFenced):
		by.Writer.TrimRefused()
	}
	return err
}
