package node

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/node/presence"
)

const (
	defaultPresenceEvery = 2 * time.Minute
	// lagRounds shortens the wait for a listing that lags, if the rounds are quick.
	lagRounds = 5
	// presenceTimeout bounds the wait for the store's next answer in a round.
	presenceTimeout = time.Minute
)

// bucketWatch looks for objects that the bucket has lost.
type bucketWatch struct {
	checker atomic.Pointer[presence.Checker] // nil before the node serves
}

// missing describes what the latest round has found.
func (w *bucketWatch) missing() []string {
	if c := w.checker.Load(); c != nil {
		return c.Missing()
	}
	return nil
}

// run makes rounds until ctx ends.
func (w *bucketWatch) run(ctx context.Context, n *Node) {
	every := n.cfg.PresenceEvery
	if every < 0 {
		return
	}
	c := presence.New(presence.Config{Catalog: n.catalog, Archive: n.archive, Start: random64(),
		Lag: min(n.cfg.PackSettled, lagRounds*every), Elapsed: n.elapsed, Created: n.guard.keeper.Founded})
	w.checker.Store(c)

	var losses uint64
	for retry.Sleep(ctx, every) == nil {
		if n.guard.problem() != nil {
			continue // the node reports that the whole bucket is missing
		}
		if now := n.guard.losses.Load(); now != losses {
			losses = now
			c.Restored()
		}
		hadMissed := len(c.Missing()) > 0
		known, complete := n.reporter.KnownLogs()
		round, cancel := timelimit.WithoutProgress(ctx, presenceTimeout, "the object store has not answered")
		err := c.Round(round, known, complete)
		cancel()
		if err != nil && ctx.Err() == nil {
			n.log.Repeat(slog.LevelWarn, "", "cannot check whether the bucket has all objects", "error", err)
		}
		switch missing := c.Missing(); {
		case len(missing) > 0 && !hadMissed:
			n.cfg.Logger.Error("the bucket has lost objects; stop what deletes them, and restore their old versions",
				"store", n.cfg.Store.String(), "missing", strings.Join(missing, ", "))
		case len(missing) == 0 && hadMissed:
			n.cfg.Logger.Warn("the bucket lacks no objects any more", "store", n.cfg.Store.String())
		}
	}
}
