package own

import (
	"context"
	"errors"
	"time"

	"github.com/btrlog/btrlog"
)

// undecidedAfter is how long Tail waits for the nodes that could decide the end of a log.
const undecidedAfter = time.Second

// Tail is [btrlog.Reader.Tail] for a program that is about to take the log over. It returns
// [btrlog.ErrUndecided] after a second, instead of waiting for the nodes that are down. The log's
// writer has then failed during an append, and the takeover will decide where the log ends.
func Tail(ctx context.Context, r *btrlog.Reader) (btrlog.LSN, error) {
	return tailWithin(ctx, r, undecidedAfter)
}

// SettledTail is [btrlog.Reader.Tail] for a restore, which needs the end of a log but does not take
// the log over. If the end is undecided and the writer has been silent for the given time, it
// fences that writer, which decides the end.
func SettledTail(
	ctx context.Context, client *btrlog.Client, r *btrlog.Reader, silentFor time.Duration,
) (btrlog.LSN, error) {
	tail, err := tailWithin(ctx, r, silentFor*5/4) // by then, a dead writer is silent for long enough
	if !errors.Is(err, btrlog.ErrUndecided) {
		return tail, err
	}
	// If the open fails, the nodes or another program may still decide the end.
	o := btrlog.WriterOptions{IfSilentFor: silentFor, NoAppends: true, Log: r.ID()}
	w, err := client.OpenWriter(ctx, r.Name(), o)
	if err == nil {
		_ = w.Close(ctx) // the open has decided the end, even if another program fences this writer
	}
	return r.Tail(ctx)
}

func tailWithin(ctx context.Context, r *btrlog.Reader, patience time.Duration) (btrlog.LSN, error) {
	brief, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	tail, err := r.Tail(brief)
	if errors.Is(err, btrlog.ErrUnavailable) && !errors.Is(err, btrlog.ErrUndecided) {
		return r.Tail(ctx)
	}
	return tail, err
}
