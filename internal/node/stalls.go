package node

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/node/balance"
	"github.com/btrlog/btrlog/internal/node/datadir"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/retry"
)

// A shard is stalled while its disk hangs, or while it waits for space for a new store. It keeps
// its records and goes on when the disk does (DK4). Meanwhile the node serves its other shards, and
// its heartbeats name the stalled logs. For those logs, the other nodes count it as down (P12).

// stalls is the part of a heartbeat that names the stalled logs.
type stalls struct {
	Logs *balance.Logs `json:"logs"`
	// ForMS is how long the shard that stalled last has been stalled.
	ForMS int64 `json:"for_ms"`
}

// stuckFor returns how long the thread has been unable to serve, or zero while that is shorter than
// Config.StuckAfter. Any goroutine may call it.
func (t *thread) stuckFor() time.Duration {
	now := t.node.now()
	if since := t.storeless.Load(); since != 0 {
		return max(time.Duration(now-protocol.Time(since)), 1)
	}
	silent := time.Duration(now - protocol.Time(t.beat.Load()))
	if silent <= t.node.cfg.StuckAfter || !t.alive.Load() {
		return 0
	}
	return silent
}

// hungFor returns how long a disk has been hanging, or zero. Its probe finds out while the disk is
// idle, and its shards do while they are busy.
func (n *Node) hungFor(d *datadir.Disk) time.Duration {
	hung := d.HungFor()
	for _, t := range n.threads {
		if t.storeless.Load() == 0 && t.store.Load().Disk == d {
			hung = max(hung, t.stuckFor())
		}
	}
	return hung
}

// isFull reports whether a disk lacks space. The last few blocks suffice for its probe, but not for
// the next file of a shard.
func (n *Node) isFull(d *datadir.Disk) bool {
	refused := func(t *thread) bool { return t.diskRefuses.Load() && t.store.Load().Disk == d }
	return d.Full() || slices.ContainsFunc(n.threads, refused)
}

func (n *Node) hasHungDisk() bool {
	return slices.ContainsFunc(n.dir.Disks(), func(d *datadir.Disk) bool { return d.Lost() == nil && n.hungFor(d) > 0 })
}

// stalledFor returns how long the shard has been stalled, or zero. An idle shard on a hung disk
// counts although its thread runs, because its next write would stop it.
func (t *thread) stalledFor() time.Duration {
	if t.storeless.Load() != 0 {
		return t.stuckFor()
	}
	return t.node.hungFor(t.store.Load().Disk)
}

// stalls returns the stalled logs, or nil if no shard is stalled.
func (n *Node) stalls() *stalls {
	var shards []int
	var shortest time.Duration
	for i, t := range n.threads {
		if d := t.stalledFor(); d > 0 {
			if len(shards) == 0 || d < shortest {
				shortest = d
			}
			shards = append(shards, i)
		}
	}
	if len(shards) == 0 {
		return nil
	}
	// A frozen log waits for two shards, and either may be the stalled one.
	frozen := protocol.LogID(n.balancing.frozen.Load())
	return &stalls{Logs: n.owners.LogsOf(shards, frozen), ForMS: shortest.Milliseconds()}
}

// diskStates describes the directories, including what their shards show about them.
func (n *Node) diskStates() []datadir.State {
	states := n.dir.States()
	for i, d := range n.dir.Disks() {
		if d.Lost() == nil {
			states[i].HungForMS = n.hungFor(d).Milliseconds()
			states[i].Full = n.isFull(d)
		}
	}
	return states
}

// watchDisks probes each disk until the returned function is called. A node with one directory has
// no probe: it has no other shards to protect, and its next commit finds any fault.
func (n *Node) watchDisks() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var watchers sync.WaitGroup
	if disks := n.dir.Disks(); len(disks) > 1 {
		for _, d := range disks {
			watchers.Go(func() { n.watchDisk(ctx, d) })
		}
	}
	return func() {
		cancel()
		watchers.Wait()
	}
}

// probeEvery returns the interval between two probes of a disk.
func (n *Node) probeEvery() time.Duration { return n.cfg.StuckAfter / 4 }

// watchDisk probes one disk, and tells the operator of each change.
func (n *Node) watchDisk(ctx context.Context, d *datadir.Disk) {
	logger := n.cfg.Logger.With("dir", d.Path)
	wasHung := false
	wasFull := false
	for retry.Sleep(ctx, n.probeEvery()) == nil {
		n.dir.Probe(d)
		if d.Lost() != nil {
			return // its shards move at their next turn, and announceChanges tells the operator
		}
		hung := n.hungFor(d) > 0
		if hung && !wasHung {
			logger.Warn("a disk hangs; its shards wait for it, and those of the other disks go on")
		} else if wasHung && !hung {
			logger.Warn("the disk answers again")
			n.ReviewLogs() // its logs may have moved meanwhile
		}
		full := n.isFull(d)
		if full && !wasFull {
			logger.Warn("a disk is full; it keeps its records, and takes appends while its files have room")
		} else if wasFull && !full {
			logger.Warn("the disk has space again")
		}
		wasHung = hung
		wasFull = full
	}
}
