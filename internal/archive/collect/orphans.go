package collect

import (
	"context"
	"errors"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// An orphan is an object that no node expects: its log was deleted and then forgotten, or a stalled
// flusher has recreated it below the trim point. Orphans are rare and cost only space. So each node
// walks through the archive at a fixed pace, however large that is, and rests after each lap.

// strangersPerRound bounds the live logs of other nodes whose records one round reads.
const strangersPerRound = 16

// orphanSearch is a node's place in that walk.
type orphanSearch struct {
	after protocol.LogID // the last log that it has examined
	from  uint64         // the round until which it rests
}

// begin places the search. In a large cluster, a lap may outlast the process, so each process
// begins at another log.
func (s *orphanSearch) begin(c *Collector, large bool) {
	s.rest(c, c.round)
	if large {
		const golden = 0x9e3779b97f4a7c15
		s.after = protocol.LogID(uint64(c.cfg.Incarnation) + c.round*golden)
	}
}

// rest ends a lap. The next one begins in the first of this node's rounds from the given one on.
func (s *orphanSearch) rest(c *Collector, from uint64) {
	every := c.cfg.Orphans
	s.after = 0
	s.from = from + (uint64(c.cfg.Incarnation)%every+every-from%every)%every
}

// searchOrphans continues the walk by one page.
func (c *Collector) searchOrphans(ctx context.Context) error {
	s := &c.orphans
	if c.round < s.from {
		return nil
	}
	listing, cancel := c.cfg.Bound(ctx)
	logs, more, err := c.cfg.Archive.LogsAfter(listing, s.after)
	cancel()
	if err != nil {
		return c.Note(ctx, 0, err)
	}
	strangers := 0
	for _, l := range logs {
		a := c.agendas[l.Log]
		switch {
		case a != nil && a.seen == c.round && !a.shard.blank && !a.shard.left:
			a.thorough = a.thorough || l.Last < a.trim
		case strangers == strangersPerRound:
			return nil
		default:
			deleted, err := c.collectStranger(ctx, l)
			if !deleted {
				strangers++
			}
			if err := c.Note(ctx, l.Log, err); err != nil {
				return err
			}
		}
		s.after = l.Log
	}
	if !more {
		s.rest(c, c.round+1)
	}
	return nil
}

// collectStranger deletes the orphans of a log that this node does not hold. It reports whether the
// log is deleted.
func (c *Collector) collectStranger(ctx context.Context, l archive.Oldest) (deleted bool, _ error) {
	ctx, cancel := c.cfg.Bound(ctx)
	defer cancel()
	log, err := c.cfg.Catalog.LoadByID(ctx, l.Log)
	below := log.Record.TrimBefore
	switch {
	case errors.Is(err, meta.ErrDeleted):
		below = all
	case errors.Is(err, meta.ErrNotFound):
		return false, nil // its creation may be in progress
	case err != nil:
		return false, err
	}
	c.learned(l.Log, below)
	if l.Last >= below || protocol.Mutated(c.cfg.Rules.NeverAgain) && below != all {
		return false, nil
	}
	_, err = c.deleteBelow(ctx, l.Log, below, time.Time{})
	return below == all, err
}
