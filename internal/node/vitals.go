package node

import (
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/node/datadir"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/protocol"
)

// vitals tells other goroutines whether a shard can serve. The shard's thread keeps it current.
type vitals struct {
	index   int
	cfg     *Config
	now     func() protocol.Time
	store   *atomic.Pointer[shardStore]
	metrics *report.Meter

	alive atomic.Bool  // the loop is running and the store has not failed
	beat  atomic.Int64 // protocol.Time of the last turn
	// storeless is the protocol.Time since which the shard has been waiting for a store, or zero.
	storeless atomic.Int64
	// diskRefuses means that the shard is full because of its file system, not of its budget.
	diskRefuses atomic.Bool
}

// disk returns the disk that has the shard's store now.
func (v *vitals) disk() *datadir.Disk { return v.store.Load().Disk }

// stuckFor returns how long the thread has been unable to serve, or zero while that is shorter than
// Config.StuckAfter. Any goroutine may call it.
func (v *vitals) stuckFor() time.Duration {
	now := v.now()
	if since := v.storeless.Load(); since != 0 {
		return max(time.Duration(now-protocol.Time(since)), 1)
	}
	silent := time.Duration(now - protocol.Time(v.beat.Load()))
	if silent <= v.cfg.StuckAfter || !v.alive.Load() {
		return 0
	}
	return silent
}

// noteFull publishes whether appends are refused for lack of space, and logs each change.
func (v *vitals) noteFull(full bool) {
	if full == v.metrics.Full.Load() {
		return
	}
	v.diskRefuses.Store(full && datadir.IsNoSpace(v.store.Load().core.Store().Stats().NoSpace))
	v.metrics.Full.Store(full)
	if full {
		v.cfg.Logger.Warn("disk budget used up, or disk full: appends are refused until space stays available",
			"shard", v.index, "dir", v.disk().Path)
	} else {
		v.cfg.Logger.Warn("appends are accepted again", "shard", v.index)
	}
}
