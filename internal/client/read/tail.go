package read

import (
	"context"
	"errors"
	"slices"

	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Tail implements btrlog.Reader.Tail.
func (r *Reader) Tail(ctx context.Context) (protocol.LSN, error) {
	const op = "tail"
	if r.client.Closed() {
		return 0, failure.Closed(op, r.name)
	}
	ctx, done := r.client.CallContext(ctx)
	defer done()
	tail, err := r.tail(ctx, op)
	return tail, r.client.Finish(op, r.name, err)
}

func (r *Reader) tail(ctx context.Context, op string) (protocol.LSN, error) {
	// Reread the metadata first, because the log may have moved. Every record acknowledged so far
	// is either on the current nodes or below the start of the current epoch.
	if err := r.reload(ctx); err != nil {
		return 0, err
	}
	if r.archiveOnly {
		return r.archiveTail(ctx)
	}
	highest := protocol.LSN(0)
	asked := false
	var last *failure.Error // the reason for the latest retry
	for {
		v := r.View()
		if len(v.Ensemble) == 0 {
			return 0, nil // the log was never opened, so it is empty
		}
		replies := r.askOthers(ctx, v.Ensemble, make([]*protocol.ReadReply, len(v.Ensemble)), protocol.Read{Log: r.id})
		if last != nil && ctx.Err() != nil {
			return 0, last // this round was cut short, so report the previous one
		}
		silent := missing(v.Ensemble, replies)
		last = &failure.Error{
			Kind:      r.unavailable(),
			Op:        op,
			Log:       r.name,
			Retryable: true,
			Err:       errors.New("too few of the log's nodes answer"),
		}
		for _, n := range silent {
			last.Missing = append(last.Missing, string(n))
		}
		r.mu.Lock()
		// The replies are stale if a concurrent call has found a new ensemble.
		if len(v.Ensemble)-len(silent) >= v.Qr() && r.merge.View().Ensemble.Equal(v.Ensemble) {
			if !asked {
				// Fix the upper bound now. Tail need not wait for records appended after the call
				// began.
				highest, asked = r.merge.Highest(replies), true
			}
			tail, decided, why := r.merge.Tail(highest, replies)
			if decided {
				// The replies prove that tail is committed, even if no node knows it yet. Remember
				// it, so that a later Tail cannot return less.
				r.merge.Counted(tail)
				tail = r.merge.Known()
				r.mu.Unlock()
				if moved, err := r.movedAway(ctx, v.Ensemble, replies); err != nil {
					return 0, err
				} else if !moved {
					return tail, nil
				}
				asked = false // the bound came from the former nodes
				continue
			}
			last.From, last.To, last.Err = tail+1, highest, errors.New(why)
		}
		r.mu.Unlock()
		if conn.Sleep(ctx, retryPause) != nil {
			return 0, last
		}
		// An open may have moved the log or decided the remaining LSNs.
		if err := r.reload(ctx); err != nil {
			if ctx.Err() != nil {
				return 0, last
			}
			return 0, err
		}
	}
}

// movedAway reports whether the log has left the nodes that sent the replies. It fails if the log
// was deleted. A node that has dropped and forgotten a log replies as if the log were empty, which
// would make the tail too short. Only such a reply costs a read of the metadata.
func (r *Reader) movedAway(ctx context.Context, asked protocol.Ensemble, replies []*protocol.ReadReply) (bool, error) {
	blank := func(reply *protocol.ReadReply) bool { return reply != nil && reply.Activated == 0 }
	if !slices.ContainsFunc(replies, blank) {
		return false, nil
	}
	err := r.reload(ctx)
	return !r.View().Ensemble.Equal(asked), err
}
