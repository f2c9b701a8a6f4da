package open

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/client/read"
	"github.com/btrlog/btrlog/internal/protocol"
)

// giveUpLastRecords completes an open that accepts loss. If the last records of a log with
// positions have vanished from the archive, it records them as lost, or else every later open would
// miss them again. The opener cannot know of them, because it believes a node that reports records
// as archived. Only an install may record a loss, so this takes a further epoch.
func (c *Client) giveUpLastRecords(
	ctx context.Context, op string, t *Result, o Options, began time.Time,
) (*Result, error) {
	tail := t.Result.Config.Tail
	if !t.Metadata.Options.Positions || tail == 0 {
		return t, nil
	}
	r, err := read.New(ctx, c.Conn, &t.Metadata)
	if err != nil {
		return nil, err
	}
	r.Counted(tail)
	if _, err = r.MarkAt(ctx, op, tail, false); !errors.Is(err, failure.ErrDataLoss) {
		return t, err
	}
	if retry.Sleep(ctx, time.Until(began.Add(c.ListingLag()))) != nil {
		return nil, ctx.Err()
	}
	last, err := r.MarkAt(ctx, op, tail, true)
	if err != nil {
		return nil, err
	}
	again := Options{NoAppends: o.NoAppends, Kind: o.Kind, Automatic: true, from: t.Metadata.Owner(),
		Generation: o.Generation, Force: o.Force}
	for x := max(last.LSN+1, r.View().TrimBefore); x <= tail; {
		l, recorded := r.LostAt(x)
		if !recorded {
			l = protocol.Lost{From: x, To: r.IntactThrough(x, tail)}
			again.vanished = append(again.vanished, l)
		}
		x = l.To + 1
	}
	if len(again.vanished) == 0 {
		return t, nil
	}
	res, err := c.takeoverAsUser(ctx, op, t.Metadata.Name, again)
	if err != nil {
		return nil, err
	}
	c.warnLoss(t.Metadata.Name, res.Result)
	res.FirstEpoch = t.Metadata.Epoch
	return res, nil
}

// RecoverPosition returns the position at the end of a log that has just been opened.
func (c *Client) RecoverPosition(ctx context.Context, t *Result, acceptLoss bool) (protocol.Position, error) {
	tail := t.Result.Config.Tail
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
	mark, err := r.MarkAt(ctx, "open writer", tail, acceptLoss)
	if e := (*failure.Error)(nil); errors.As(err, &e) && e.Kind == failure.ErrDataLoss {
		e.Err = fmt.Errorf("the log's last position is unknown; restore the record or open with AcceptLoss: %w", e.Err)
	}
	return mark.Position, err
}
