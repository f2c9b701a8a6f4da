package write

import (
	"context"

	"github.com/btrlog/btrlog/internal/client/read"
	"github.com/btrlog/btrlog/internal/protocol"
)

// AppendAt implements btrlog.Writer.AppendAt.
func (w *Writer) AppendAt(ctx context.Context, pos protocol.Position, rec []byte) (protocol.LSN, error) {
	_, last, err := w.appendOrWait(ctx, "append", &pos, rec, nil)
	return last, err
}

// AppendBatchAt implements btrlog.Writer.AppendBatchAt.
func (w *Writer) AppendBatchAt(ctx context.Context, pos protocol.Position, recs [][]byte) (first, last protocol.LSN,
	err error) {
	return w.appendBatch(ctx, &pos, recs)
}

// CommittedPosition implements btrlog.Writer.CommittedPosition.
func (w *Writer) CommittedPosition() protocol.Position { return protocol.Position(w.position.Load()) }

// OnCommitPosition implements btrlog.Writer.OnCommitPosition.
func (w *Writer) OnCommitPosition(f func(protocol.Position)) {
	if f == nil {
		return
	}
	var reported protocol.Position
	w.OnCommit(func(protocol.LSN) {
		if pos := w.CommittedPosition(); pos > reported {
			reported = pos
			f(pos)
		}
	})
}

// TrimPosition implements btrlog.Writer.TrimPosition.
func (w *Writer) TrimPosition(ctx context.Context, before protocol.Position) error {
	if err := w.ended("trim"); err != nil {
		return err
	}
	_, err := read.TrimPosition(ctx, w.client, before, w.trimmer(),
		func(ctx context.Context) (*read.Reader, error) { return w.reader.get(ctx, w) })
	return err
}
