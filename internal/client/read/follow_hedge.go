package read

import (
	"context"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A node that hangs looks to a follower like a log that is idle. So a follower that has heard
// nothing for a moment also waits at a second node, as a hedge, for the watermark alone. Asking
// that one for the records too would carry all records of a slow log twice.

// startHedge starts to look out for LSN next, until the watch ends or the result is called. It
// gives the watch up if another member has reported that LSN as committed, and the watched member
// is late. The reader then prefers that other member.
func (r *Reader) startHedge(w watch, next protocol.LSN) (dismiss context.CancelFunc) {
	ctx, dismiss := context.WithCancel(w.ctx)
	r.client.Transport.Go(func() {
		e, i := w.members, w.member
		pauses := retry.Backoff{First: minHedge, Longest: maxPoll}
		for j := hedgeMember(e, i); j != i; {
			reply := r.awaitWatermark(ctx, e, j, next)
			if reply != nil && reply.CLSN >= next {
				if retry.Sleep(ctx, r.patience()) == nil {
					r.SetPreferred(j)
					w.giveUp()
				}
				return
			}
			if retry.Sleep(ctx, pauses.Next()) != nil {
				return
			}
			if reply == nil {
				if j = (j + 1) % len(e); j == i {
					j = (j + 1) % len(e)
				}
			}
		}
	})
	return dismiss
}

// awaitWatermark returns the state of member j once its watermark has reached x, or after about a
// second. It returns nil if that member sends nothing usable.
func (r *Reader) awaitWatermark(
	ctx context.Context, e protocol.Ensemble, j int, x protocol.LSN,
) (state *protocol.ReadReply) {
	s := r.source(e[j]).Subscribe(x)
	if s == nil {
		poll := protocol.Read{Log: r.id}
		poll.WaitFor(x)
		return r.ask(ctx, e, j, poll, conn.AskTimeout)
	}
	defer s.Close()
	timer := time.NewTimer(listenFor)
	defer timer.Stop()
	for accepted := true; accepted && (state == nil || state.CLSN < x); {
		select {
		case <-ctx.Done():
			return state
		case <-timer.C:
			return state
		case <-s.Ready():
		}
		var pushes []*protocol.ReadReply
		pushes, accepted = s.Take(nil)
		for _, push := range pushes {
			if r.observe(e[j], push) {
				state = push
			}
		}
	}
	return state
}

// hedgeMember returns the member that is least likely to hang together with member i. That is i
// itself only if there is no other.
func hedgeMember(e protocol.Ensemble, i int) int {
	for k := 1; k < len(e); k++ {
		if j := (i + k) % len(e); e[j].Zone != e[i].Zone {
			return j
		}
	}
	return (i + 1) % len(e)
}
