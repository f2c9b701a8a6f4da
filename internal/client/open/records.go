package open

import (
	"context"
	"errors"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/client/read"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// This file implements takeover.Records.

// tailPatience limits the look at a log's end before a fence. If a writer has died during an
// append, only the fence can settle that end.
const tailPatience = 2 * time.Second

func (h host) Archive(log protocol.LogID) (*archive.Archive, archive.Scan, error) {
	a, err := h.ArchiveOf(h.Store, log, nil)
	if err != nil {
		return nil, nil, err
	}
	return a, a.Reader(log).Scan, nil
}

func (h host) Archived(ctx context.Context, name string) (protocol.History, protocol.LSN, error) {
	r, err := read.Load(ctx, h.Conn, name)
	if err != nil {
		return nil, 0, err
	}
	return r.View().History, r.AskArchived(ctx), nil
}

func (h host) Tail(ctx context.Context, rec *meta.LogRecord) (tail protocol.LSN, known bool) {
	ctx, cancel := context.WithTimeout(ctx, tailPatience)
	defer cancel()
	reader, err := read.New(ctx, h.Conn, rec)
	if err == nil {
		tail, err = reader.Tail(ctx)
	}
	return tail, err == nil
}

func (h host) Vanished(
	ctx context.Context, rec *meta.LogRecord, tail protocol.LSN, listed protocol.Time,
) (vanished protocol.LostRanges, _ error) {
	if !rec.Options.Positions || tail == 0 {
		return nil, nil
	}
	r, err := read.New(ctx, h.Conn, rec)
	if err != nil {
		return nil, err
	}
	r.Counted(tail)
	if _, err = r.MarkAt(ctx, WriteOp, tail, false); !errors.Is(err, failure.ErrDataLoss) {
		return nil, err
	}
	if h.Sleep(ctx, time.Duration(listed-h.Now())) != nil {
		return nil, ctx.Err()
	}
	last, err := r.MarkAt(ctx, WriteOp, tail, true)
	if err != nil {
		return nil, err
	}
	for x := max(last.LSN+1, r.View().TrimBefore); x <= tail; {
		l, recorded := r.LostAt(x)
		if !recorded {
			l = protocol.Lost{From: x, To: r.IntactThrough(x, tail)}
			vanished = append(vanished, l)
		}
		x = l.To + 1
	}
	return vanished, nil
}
