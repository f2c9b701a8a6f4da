package write

import (
	"context"
	"time"

	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Archive asks the nodes at intervals that grow from the first of these to the second.
const (
	minArchivePoll = 10 * time.Millisecond
	maxArchivePoll = time.Second
)

// Archived implements btrlog.Writer.Archived.
func (w *Writer) Archived(ctx context.Context) (protocol.LSN, error) {
	ctx, done := w.client.CallContext(ctx)
	defer done()
	r, err := w.reader.get(ctx, w)
	if err != nil {
		return 0, w.client.Finish("query archive", w.name, err)
	}
	return r.Archived(ctx)
}

// Archive implements btrlog.Writer.Archive.
func (w *Writer) Archive(ctx context.Context, lsn protocol.LSN) error {
	const op = "archive"
	if committed := w.Committed(); lsn > committed {
		return failure.Invalid(op, w.name, "cannot archive LSN %d: the log is committed up to %d", lsn, committed)
	}
	var archived protocol.LSN
	sealed := false
	for pause := minArchivePoll; ; pause = min(2*pause, maxArchivePoll) {
		through, err := w.Archived(ctx)
		if err != nil && ctx.Err() == nil && !failure.IsUnavailable(err) {
			return err
		}
		archived = max(archived, through)
		if archived >= lsn {
			return nil
		}
		// A segment cannot end while records are in flight. A writer that always has some soon
		// fills the segment anyway.
		if !sealed {
			sealed = w.EndSegment()
		}
		if conn.Sleep(ctx, pause) != nil {
			return failure.Waited(op, w.name, ctx,
				"waiting for the nodes to archive LSN %d; they have archived up to %d", lsn, archived)
		}
	}
}

// EndSegment implements btrlog.Writer.EndSegment.
func (w *Writer) EndSegment() bool {
	w.mu.Lock()
	sealed := w.err == nil && !w.closing && w.machine.Seal()
	w.advanceAndUnlock()
	return sealed
}
