package write

import (
	"context"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/protocol"
)

// fillPatience is how long Archive lets a busy writer fill its segment. A short segment would wait
// for a pack, and the nodes could not free the full ones behind it meanwhile.
const fillPatience = time.Second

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
	r, err := w.reader.get(ctx, w)
	for err != nil && failure.IsUnavailable(err) && retry.Sleep(ctx, time.Second) == nil {
		r, err = w.reader.get(ctx, w)
	}
	if err != nil {
		return w.client.Finish(op, w.name, err)
	}
	began := time.Now()
	committed := w.Committed()
	return r.AwaitArchived(ctx, lsn, func() {
		if w.Committed() == committed || time.Since(began) > fillPatience {
			w.endSegmentOf(lsn)
		}
	})
}

// endSegmentOf ends the segment that has lsn, unless it has ended.
func (w *Writer) endSegmentOf(lsn protocol.LSN) bool {
	w.mu.Lock()
	ended := w.err == nil && !w.closing && w.machine.SegmentStart() <= lsn && w.machine.Seal()
	w.advanceAndUnlock()
	return ended
}

// EndSegment implements btrlog.Writer.EndSegment.
func (w *Writer) EndSegment() bool { return w.endSegmentOf(protocol.MaxLSN) }
