package shard

import (
	"math"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Watcher sees the records of a shard as they join a batch. That batch may still fail, and its
// records then come again. Those of a restart or a handover do not come at all.
type Watcher interface {
	// Wrote must not keep the run's block.
	Wrote(protocol.Run)
	// Dropped says that a log's records up to an LSN are gone, under one label at least.
	Dropped(log protocol.LogID, through protocol.LSN)
}

// allRecords is above every LSN.
const allRecords = protocol.LSN(math.MaxUint64)

// Watch sets the shard's only watcher.
func (c *Core) Watch(w Watcher) { c.watcher = w }

func (c *Core) showWritten() {
	if c.watcher == nil {
		return
	}
	for _, run := range c.out.Runs {
		c.watcher.Wrote(run)
	}
}

func (c *Core) showDropped(log protocol.LogID, through protocol.LSN) {
	if c.watcher != nil {
		c.watcher.Dropped(log, through)
	}
}
