package kafka

import (
	"context"
	"errors"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/own"
)

const (
	// leavePatience is how long a gateway that stops may take to hand over its partitions.
	leavePatience = 10 * time.Second
	// lingerFor is how long it then still answers. That lets the requests in flight end, and tells
	// clients the new leaders before their connections close.
	lingerFor = 500 * time.Millisecond
)

// leave hands over this gateway's slots, and stops it. It serves until that is committed, because
// the others name it as the leader until then, and some clients soon give up on a leader that
// refuses their connections. The argument says why it stops.
func (g *gateway) leave(cause error) {
	g.isLeaving.Store(true)
	limit := leavePatience
	if errors.Is(cause, own.ErrMoved) {
		limit = movedPatience
		g.stop(cause) // the clients must go to the new home
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(g.ctx), limit)
	defer cancel()
	context.AfterFunc(ctx, func() { g.stop(cause) }) // this ends the opens for which release waits

	session := g.session.Load()
	if err := session.Leave(ctx); err != nil {
		g.cfg.Logger.Warn("cannot hand over the partitions; the others will take them", "error", err)
	} else if len(g.catalog.View().Gateways) > 0 && g.ctx.Err() == nil {
		g.release(ctx)
		if g.counters.connections.Load() > 0 {
			_ = retry.Sleep(ctx, lingerFor) // the deadline may cut it short
		}
	}

	g.stop(cause)
	session.Close(ctx)
	g.release(ctx) // all terms have ended, so this closes all logs
}
