package read

import (
	"context"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/protocol"
)

// holdTimeout is longer than any node holds a long poll.
const holdTimeout = 5 * time.Second

// poll waits with one long poll by HTTP. A follower needs that while it has no stream to the node,
// and at a node that declines its subscription.
func (p *follower) poll(ctx context.Context, w watch, next protocol.LSN, out *sink) (protocol.LSN, error) {
	r := p.reader
	begin, asked := time.Now(), r.client.Now()
	defer time.AfterFunc(minHedge, func() { r.startHedge(w, next) }).Stop()
	read := protocol.Read{Log: r.id, From: next, To: next + p.more, MaxBytes: chunkBytes}
	read.WaitFor(next)
	reply := r.ask(w.ctx, w.members, w.member, read, holdTimeout)
	if w.ctx.Err() != nil && ctx.Err() == nil && reply == nil {
		return next, nil
	}
	w.giveUp() // the hedge is not needed while the consumer is slow
	if reply == nil {
		r.SetPreferred(w.member + 1)
	} else {
		answered := p.waited(asked)
		after, err := p.pass(ctx, reply, next, out)
		if after > reply.CLSN {
			p.caughtUp = answered
		}
		if after > next || err != nil {
			return after, err
		}
	}
	// The next call to produce asks the other nodes. Back off if this node replied immediately, to
	// avoid a busy loop.
	if time.Since(begin) < p.pause {
		_ = retry.Sleep(ctx, p.pause) // the caller checks ctx
		p.pause = min(2*p.pause, maxPoll)
	}
	return next, nil
}
