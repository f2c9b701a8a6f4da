package btrlog

import (
	"context"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Archived returns the LSN up to which the log is in the object store, and so survives the loss of
// all its nodes. Trimmed records count as archived. The result may lag, but is never too high.
//
// A program that replaces old records by a checkpoint in the log should trim them only when
// its last record is archived. Until then, the loss of all nodes would take the checkpoint, and
// leave nothing to begin from.
//
// A call sends one small request to each node, and rarely one to the object store. It returns
// [ErrUnavailable] if no node answers, and can also fail with [ErrNotFound] or [ErrClosed].
func (r *Reader) Archived(ctx context.Context) (LSN, error) { return lsnOf(r.inner.Archived(ctx)) }

// AwaitArchived returns when [Reader.Archived] has reached lsn. In a quiet log, that takes
// [LogOptions.FlushAge] and a little more. It outlasts outages, and [Config.Timeout] does not
// apply. It returns [ErrUnavailable] when ctx ends, [ErrNotFound] or [ErrClosed].
func (r *Reader) AwaitArchived(ctx context.Context, lsn LSN) error {
	return public(r.inner.AwaitArchived(ctx, protocol.LSN(lsn), nil))
}

// Archived is like [Reader.Archived]. It also works after the writer has ended.
func (w *Writer) Archived(ctx context.Context) (LSN, error) { return lsnOf(w.inner.Archived(ctx)) }

// EndSegment ends the current segment, so that the nodes archive it without waiting for
// [LogOptions.FlushAge]. It does not block. It returns false and does nothing if the segment is
// empty, if records are in flight, or if the writer has ended. Each segment may cost an object.
func (w *Writer) EndSegment() bool { return w.inner.EndSegment() }

// Archive is like [Reader.AwaitArchived], and ends the segment of lsn to hasten that. Appends go on
// meanwhile. A short segment waits for its node's next pack, which by default takes up to 40
// seconds. Archive outlasts the end of the writer. It returns [ErrInvalid] if lsn is not committed.
func (w *Writer) Archive(ctx context.Context, lsn LSN) error {
	return public(w.inner.Archive(ctx, protocol.LSN(lsn)))
}
