package read

import (
	"context"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A node that hangs looks to a long poll like a log that is idle. So a follower whose poll stays
// open also polls a second node, the witness, for the watermark alone. A second poll for the
// records would carry all records of a slow log twice.

// callWitness watches a poll of member i for LSN next, which ctx belongs to. It calls giveUp if
// another member has reported that LSN as committed, and member i is late.
func (r *Reader) callWitness(
	ctx context.Context, e protocol.Ensemble, i int, next protocol.LSN, giveUp func(),
) *time.Timer {
	watch := func() {
		j := witnessOf(e, i)
		pauses := retry.Backoff{First: minHedge, Longest: maxPoll}
		poll := protocol.Read{Log: r.id}
		poll.WaitFor(next)
		for j != i {
			reply := r.ask(ctx, e, j, poll, conn.AskTimeout)
			if reply != nil && reply.CLSN >= next {
				if retry.Sleep(ctx, r.patience()) == nil {
					giveUp()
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
	}
	return time.AfterFunc(minHedge, func() { r.client.Transport.Go(watch) })
}

// witnessOf returns the member that is least likely to hang together with member i. That is i
// itself only if there is no other.
func witnessOf(e protocol.Ensemble, i int) int {
	for k := 1; k < len(e); k++ {
		if j := (i + k) % len(e); e[j].Zone != e[i].Zone {
			return j
		}
	}
	return (i + 1) % len(e)
}
