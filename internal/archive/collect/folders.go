package collect

import (
	"context"
	"errors"
	"slices"

	"github.com/btrlog/btrlog/internal/archive/folders"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Whoever deletes a log may be killed before it has swept the objects beside the log, or may lack
// the right to. One of the log's nodes therefore sweeps when it learns of the deletion. That node
// may be down, a log may have no nodes, and a replaced owner may store an object later. So each
// node also walks through the folders, at the pace of the search for orphans.

// sweepFolders sweeps a deleted log, unless that is another node's turn.
func (v *visit) sweepFolders(ctx context.Context) error {
	own := slices.Index(v.Peers, v.cfg.Incarnation)
	if own >= 0 && uint64(own) != uint64(v.ID)%uint64(len(v.Peers)) {
		return nil
	}
	return v.sweep(ctx, v.ID)
}

func (c *Collector) sweep(ctx context.Context, id protocol.LogID) error {
	if c.cfg.Folders == nil {
		return nil
	}
	swept, err := c.cfg.Folders.Sweep(ctx, id, nil)
	c.deleted.Add(uint64(swept.Objects))
	return err
}

// folderWalk is a node's place in the walk through the folders.
type folderWalk struct {
	folder int            // an index of folders.Swept
	after  protocol.LogID // the last log of that folder that it has examined
	from   uint64         // the round until which it rests
	// first is where the next lap begins in each folder.
	first protocol.LogID
}

// begin makes the first lap follow that of the orphans, which begins at a random log if it is long.
func (s *folderWalk) begin(c *Collector) {
	s.from = c.orphans.from
	s.first = c.orphans.after
	s.after = s.first
}

// walkFolders continues the walk, until it has met enough live logs of other nodes.
func (c *Collector) walkFolders(ctx context.Context) error {
	s := &c.folderWalk
	if c.cfg.Folders == nil || c.round < s.from {
		return nil
	}
	strangers := 0
	for ; s.folder < len(folders.Swept); s.folder++ {
		listing, cancel := c.cfg.Bound(ctx)
		logs, more, err := c.cfg.Folders.LogsAfter(listing, folders.Swept[s.folder], s.after)
		cancel()
		if err != nil {
			return c.Note(ctx, 0, err)
		}
		for _, id := range logs {
			if strangers == strangersPerRound {
				return nil
			}
			if !c.visitsAnyway(id) {
				strangers++
				if err := c.Note(ctx, id, c.sweepIfDeleted(ctx, id)); err != nil {
					return err
				}
			}
			s.after = id
		}
		if more {
			return nil
		}
		s.after = s.first
	}
	*s = folderWalk{from: c.round + c.cfg.Orphans}
	return nil
}

// visitsAnyway reports whether the log is one of this node's, as far as the node knows.
func (c *Collector) visitsAnyway(id protocol.LogID) bool {
	a := c.agendas[id]
	return a != nil && a.seen == c.round && !a.shard.blank && !a.shard.left && !a.shard.deleted
}

func (c *Collector) sweepIfDeleted(ctx context.Context, id protocol.LogID) error {
	ctx, cancel := c.cfg.Bound(ctx)
	defer cancel()
	if err := c.sweep(ctx, id); !errors.Is(err, folders.ErrNotDeleted) {
		return err
	}
	return nil
}
