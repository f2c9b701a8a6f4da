package read

import (
	"context"
	"errors"
	"time"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Await implements btrlog.Reader.Await. It is a follower of one record.
func (r *Reader) Await(ctx context.Context, lsn protocol.LSN) (protocol.LSN, error) {
	const op = "await"
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(r.client.Ctx, func() { cancel(failure.ErrClosed) })()
	p, nowhere := pollState{reader: r, pause: minPoll}, newSink(func(chunk) bool { return true })
	for next, checked := lsn, time.Now(); next == lsn && r.Committed() < lsn; {
		var err error
		switch next, err = p.wait(ctx, lsn, nowhere); {
		case err != nil || next > lsn || r.Committed() >= lsn:
		case ctx.Err() != nil:
			return 0, r.client.Finish(op, r.name, failure.Waited(op, r.name, ctx, "waiting for LSN %d", lsn))
		case time.Since(checked) < reloadInterval:
			next, err = r.produce(ctx, op, lsn, lsn, nowhere)
		default: // a writer may have died before it told any node of its last commit
			brief, done := context.WithTimeout(ctx, reloadInterval)
			_, err = r.Tail(brief)
			done()
			checked = time.Now()
		}
		switch {
		case err == nil || ctx.Err() != nil:
		case errors.Is(err, failure.ErrTrimmed), errors.Is(err, failure.ErrDataLoss):
			next++ // only a committed record can be gone
		case followerOutlasts(err):
			p.outage(ctx, err)
		default:
			return 0, r.client.Finish(op, r.name, err)
		}
	}
	return max(lsn, r.Committed()), nil
}
