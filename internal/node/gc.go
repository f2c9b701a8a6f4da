package node

import (
	"context"
	"hash/fnv"
	"log/slog"
	"math/bits"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/archive/collect"
	"github.com/btrlog/btrlog/internal/archive/folders"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// collectTimeout bounds the work on one log in one round. The next round continues that work.
	// It cannot continue a merged pack, so the limit restarts while a body moves.
	collectTimeout = 10 * time.Minute
	// collectAtOnce is the number of logs that the collector works on at once.
	collectAtOnce = 16
)

// collector is the node's garbage collection goroutine (internal/archive/collect). It runs outside
// the shards' threads (A7).
type collector struct {
	*collect.Collector

	mu       sync.Mutex
	lastErr  string
	lastTime time.Time
}

func (c *collector) status() report.CollectStatus {
	n := c.Counts()
	s := report.CollectStatus{Rounds: n.Rounds, Deleted: n.Deleted, Expired: n.Expired, Failed: n.Failed}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lastErr != "" {
		at := c.lastTime
		s.LastError, s.LastErrorAt = c.lastErr, &at
	}
	return s
}

// newCollector returns the node's collector. The node must already have its incarnation, its
// catalog and its archive.
func (n *Node) newCollector() *collect.Collector {
	return collect.New(collect.Config{
		Incarnation: n.dir.Inc,
		Catalog:     n.catalog,
		Archive:     n.archive,
		Folders:     folders.New(ownStore{n.requests.archive.Wrap(n.cfg.Store), n}, n.catalog),
		Elapsed:     n.elapsed,
		Settled:     n.cfg.PackSettled,
		Parallel:    collectAtOnce,
		Notes:       meta.NewNotes(n.requests.probe.Wrap(n.cfg.Store), n.cfg.Root, n.cfg.ID),
		Bound: func(ctx context.Context) (context.Context, context.CancelFunc) {
			return timelimit.Transfer(ctx, collectTimeout)
		},
		Forget:  func(l collect.Known) { n.threads[l.Shard].notify(logForgettable{l.ID, l.Promised}) },
		Deleted: func(l collect.Known) { n.threads[l.Shard].notify(logDeleted{l.ID}) },
		Leave: func(l collect.Known, installed *protocol.Activate) {
			n.threads[l.Shard].notify(logLeft{l.ID, installed})
		},
		Missed:   func(l collect.Known, r *protocol.Recorded) { n.threads[l.Shard].notify(epochMissed{l.ID, r}) },
		FlushAge: func(l collect.Known, ms uint32) { n.threads[l.Shard].notify(flushAgeRead{l.ID, ms}) },
		Failed: func(id protocol.LogID, err error) {
			c := &n.collector
			c.mu.Lock()
			c.lastErr, c.lastTime = err.Error(), time.Now()
			c.mu.Unlock()
			if id == 0 {
				n.log.Repeat(slog.LevelWarn, "", "packs not merged, will be tried again", "error", err)
				return
			}
			n.log.Repeat(slog.LevelWarn, "", "archived objects not collected, will be tried again",
				"log", id.String(), "error", err)
		},
	})
}

// collectLoop collects garbage until ctx ends. Each node starts its rounds at a different offset
// within the interval.
func (n *Node) collectLoop(ctx context.Context) {
	every := n.cfg.CollectEvery
	if every < 0 {
		return
	}
	h := fnv.New64a()
	h.Write([]byte(n.cfg.ID))
	offset, _ := bits.Mul64(h.Sum64(), uint64(every)) // in [0, every)
	for {
		now := time.Now().UnixNano()
		round := (now - int64(offset)) / int64(every)
		timer := time.NewTimer(time.Duration((round+1)*int64(every) + int64(offset) - now))
		select {
		case <-ctx.Done():
			timer.Stop()
			return
		case <-timer.C:
		}
		n.collect(ctx, uint64(round+1))
	}
}

// collect runs one round of garbage collection.
func (n *Node) collect(ctx context.Context, round uint64) {
	known, _ := n.reporter.KnownLogs() // a later round sees the logs of a shard that has not replied
	// The collector has already counted and logged any error. The next round tries again.
	if n.collector.Round(ctx, round, known) == nil && n.packing() {
		_ = n.collector.Note(ctx, 0, n.mergePacks(ctx))
	}
}
