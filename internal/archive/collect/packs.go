package collect

import (
	"context"
	"errors"
	"maps"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// trimMemory is the number of rounds for which merging caches a trim point. The only effect of a
// stale value is to keep some bytes in the store for longer. That is cheaper than reading every
// log's metadata for every merge.
const trimMemory = 36

// mergesPerRound bounds the merges of one round.
const mergesPerRound = 32

// trimPoint is a log's cached trim point and the round in which it was read.
type trimPoint struct {
	below protocol.LSN
	round uint64
}

func (c *Collector) learned(id protocol.LogID, below protocol.LSN) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.trims[id] = trimPoint{below: below, round: c.round}
}

// forgetTrims drops the trim points that are too old. No visit may be running.
func (c *Collector) forgetTrims() {
	maps.DeleteFunc(c.trims, func(_ protocol.LogID, k trimPoint) bool { return c.round-k.round >= trimMemory })
}

// MergePacks merges packs older than Config.Settled, and checks one pack for unwanted records. Call
// it after Round, on the same goroutine.
func (c *Collector) MergePacks(ctx context.Context) (sum archive.MergeResult, err error) {
	ctx, cancel := c.cfg.Bound(ctx)
	defer cancel()
	if c.clockErr != nil {
		return sum, c.clockErr
	}
	old := c.clock.Add(-c.cfg.Settled)
	for range mergesPerRound {
		r, err := c.cfg.Archive.MergePacks(ctx, old, c.wanted)
		sum.Add(r)
		if err != nil {
			return sum, err
		}
		if r == (archive.MergeResult{}) {
			break
		}
	}
	next, r, err := c.cfg.Archive.ScrubPack(ctx, c.scrub, old, c.wanted)
	sum.Add(r)
	c.scrub = next
	return sum, err
}

// wanted implements archive.Keep. It allows records to be dropped only if the log's metadata says
// so (A4). It is safe for concurrent use.
func (c *Collector) wanted(ctx context.Context, log protocol.LogID) (protocol.LSN, error) {
	c.mu.Lock()
	k, cached := c.trims[log]
	c.mu.Unlock()
	// The node hears of each change to its own logs, and a trim point never falls.
	if a := c.agendas[log]; a != nil && a.trim != 0 && !a.shard.left && !a.shard.deleted {
		return max(a.trim, k.below), nil
	}
	if cached {
		return k.below, nil
	}
	l, err := c.cfg.Catalog.LoadByID(ctx, log)
	switch {
	case errors.Is(err, meta.ErrDeleted):
		l.Record.TrimBefore = protocol.MaxLSN + 1
	case errors.Is(err, meta.ErrNotFound):
		return 0, nil // its creation may be in progress
	case meta.Unusable(err):
		return 0, nil // its records stay, and the other logs in its packs need not wait
	case err != nil:
		return 0, err
	}
	c.learned(log, l.Record.TrimBefore)
	return l.Record.TrimBefore, nil
}
