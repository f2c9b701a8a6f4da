package read

import (
	"context"
	"errors"
	"time"

	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Await implements btrlog.Reader.Await. It is a follower of one record.
func (r *Reader) Await(ctx context.Context, lsn protocol.LSN) (protocol.LSN, error) {
	const op = "await"
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(r.client.Ctx, func() { cancel(failure.ErrClosed) })()
	if err := r.exists(ctx); err != nil && !followerOutlasts(err) {
		return 0, r.client.Finish(op, r.name, err)
	}
	p := follower{reader: r, pause: minPoll}
	defer p.unsubscribe()
	nowhere := newSink(func(chunk) bool { return true })
	for next := lsn; next == lsn && r.Committed() < lsn; {
		var err error
		now := time.Now()
		if r.awaited.Load() == nil {
			r.awaited.Store(&now)
		}
		if !r.awaitedLong() {
			p.claimed, p.omitted = 0, 0
			next, err = p.wait(ctx, lsn, nowhere)
		}
		switch {
		case err != nil || next > lsn || r.Committed() >= lsn:
		case ctx.Err() != nil:
			return 0, r.client.Finish(op, r.name, failure.Waited(op, r.name, ctx, "waiting for LSN %d", lsn))
		case !r.awaitedLong():
			next, err = r.produce(ctx, op, lsn, lsn, nowhere)
		default: // a writer may have died before it told any node of its last commit
			brief, done := context.WithTimeout(ctx, reloadInterval)
			r.countUnannounced(brief, lsn)
			if r.Committed() < lsn {
				_, err = r.Tail(brief)
			}
			done()
			r.awaited.Store(nil)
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
	r.awaited.Store(nil)
	r.confirm(ctx, p.claimed)
	return max(lsn, r.Committed()), nil
}

// awaitedLong counts across calls, whose deadlines may all be short.
func (r *Reader) awaitedLong() bool {
	since := r.awaited.Load()
	return since != nil && time.Since(*since) >= reloadInterval
}

// confirm tries to raise Committed to a watermark that one node has claimed. By itself, a node is
// believed only as far as the records that it sends (LY8).
func (r *Reader) confirm(ctx context.Context, claimed protocol.LSN) {
	if claimed <= r.Committed() {
		return
	}
	v := r.View()
	q := r.inquire(ctx, v.Ensemble, protocol.Read{Log: r.id}, conn.AskTimeout)
	defer q.close()
	q.sendRest()
	for patience := time.Duration(0); !q.complete() && r.Committed() < claimed && q.next(patience) >= 0; {
		q.settle()
		if q.replied() >= v.Qw {
			patience = stragglerWait
		}
	}
}
