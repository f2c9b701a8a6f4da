package open

import (
	"context"
	"errors"
	"fmt"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/client/read"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
)

// RecoverPosition returns the position at the end of a log that has just been opened.
func (c *Client) RecoverPosition(ctx context.Context, t *takeover.Result, acceptLoss bool) (protocol.Position, error) {
	tail := t.Opened.Config.Tail
	if !t.Metadata.Options.Positions || tail == 0 {
		return 0, nil
	}
	r, err := read.New(ctx, c.Conn, &t.Metadata)
	if err != nil {
		return 0, err
	}
	r.Counted(tail) // the open has committed it, but the nodes may not know that yet
	if pos, ok := r.FirstCopy(ctx, tail); ok {
		return pos, nil
	}
	mark, err := r.MarkAt(ctx, WriteOp, tail, acceptLoss)
	if e := (*failure.Error)(nil); errors.As(err, &e) && e.Kind == failure.ErrDataLoss {
		e.Err = fmt.Errorf("the log's last position is unknown; restore the record or open with AcceptLoss: %w", e.Err)
	}
	return mark.Position, err
}
