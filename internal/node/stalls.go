package node

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/node/balance"
	"github.com/btrlog/btrlog/internal/node/datadir"
	"github.com/btrlog/btrlog/internal/protocol"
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

// diskWatch finds the disks that hang or are full, and the shards that are stalled.
type diskWatch struct {
	cfg        *Config
	dir        *datadir.Set
	shards     []*vitals
	logsOf     func(shards []int) *balance.Logs // the logs that wait for those shards
	reviewLogs func(...protocol.LogID)

	cancel  context.CancelFunc
	probers sync.WaitGroup
}

// hungFor returns how long a disk has been hanging, or zero. Its probe finds out while the disk is
// idle, and its shards do while they are busy.
func (w *diskWatch) hungFor(d *datadir.Disk) time.Duration {
	hung := d.HungFor()
	for _, v := range w.shards {
		if v.storeless.Load() == 0 && v.disk() == d {
			hung = max(hung, v.stuckFor())
		}
	}
	return hung
}

// isFull reports whether a disk lacks space. The last few blocks suffice for its probe, but not for
// the next file of a shard.
func (w *diskWatch) isFull(d *datadir.Disk) bool {
	refused := func(v *vitals) bool { return v.diskRefuses.Load() && v.disk() == d }
	return d.Full() || slices.ContainsFunc(w.shards, refused)
}

func (w *diskWatch) hasHungDisk() bool {
	return slices.ContainsFunc(w.dir.Disks(), func(d *datadir.Disk) bool { return d.Lost() == nil && w.hungFor(d) > 0 })
}

// stalledFor returns how long the shard has been stalled, or zero. An idle shard on a hung disk
// counts although its thread runs, because its next write would stop it.
func (w *diskWatch) stalledFor(v *vitals) time.Duration {
	if v.storeless.Load() != 0 {
		return v.stuckFor()
	}
	return w.hungFor(v.disk())
}

// stalls returns the stalled logs, or nil if no shard is stalled.
func (w *diskWatch) stalls() *stalls {
	var shards []int
	var shortest time.Duration
	for i, v := range w.shards {
		if d := w.stalledFor(v); d > 0 {
			if len(shards) == 0 || d < shortest {
				shortest = d
			}
			shards = append(shards, i)
		}
	}
	if len(shards) == 0 {
		return nil
	}
	return &stalls{Logs: w.logsOf(shards), ForMS: shortest.Milliseconds()}
}

// states describes the directories, including what their shards show about them.
func (w *diskWatch) states() []datadir.State {
	states := w.dir.States()
	for i, d := range w.dir.Disks() {
		if d.Lost() == nil {
			states[i].HungForMS = w.hungFor(d).Milliseconds()
			states[i].Full = w.isFull(d)
		}
	}
	return states
}

// start probes each disk until stop. A node with one directory has no probe: it has no other shards
// to protect, and its next commit finds any fault.
func (w *diskWatch) start() {
	// The probes have a context of their own, because Close needs them until its very end.
	ctx, cancel := context.WithCancel(context.Background())
	w.cancel = cancel
	if disks := w.dir.Disks(); len(disks) > 1 {
		for _, d := range disks {
			w.probers.Go(func() { w.watch(ctx, d) })
		}
	}
}

func (w *diskWatch) stop() {
	w.cancel()
	w.probers.Wait()
}

// probeEvery returns the interval between two probes of a disk.
func (c *Config) probeEvery() time.Duration { return c.StuckAfter / 4 }

// watch probes one disk, and tells the operator of each change.
func (w *diskWatch) watch(ctx context.Context, d *datadir.Disk) {
	logger := w.cfg.Logger.With("dir", d.Path)
	wasHung := false
	wasFull := false
	for retry.Sleep(ctx, w.cfg.probeEvery()) == nil {
		w.dir.Probe(d)
		if d.Lost() != nil {
			return // its shards move at their next turn, and diskChanges tells the operator
		}
		hung := w.hungFor(d) > 0
		if hung && !wasHung {
			logger.Warn("a disk hangs; its shards wait for it, and those of the other disks go on")
		} else if wasHung && !hung {
			logger.Warn("the disk answers again")
			w.reviewLogs() // its logs may have moved meanwhile
		}
		full := w.isFull(d)
		if full && !wasFull {
			logger.Warn("a disk is full; it keeps its records, and takes appends while its files have room")
		} else if wasFull && !full {
			logger.Warn("the disk has space again")
		}
		wasHung = hung
		wasFull = full
	}
}

// finishUnlessHung calls f, which may need any disk, and reports whether it has returned.
func (w *diskWatch) finishUnlessHung(f func()) bool {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	return w.awaitUnlessHung(done, w.dir.Disks()...)
}

// awaitUnlessHung waits for done, and reports whether it was closed. It gives up if one of the
// disks hangs, but not before the work on the other disks has had a moment to end.
func (w *diskWatch) awaitUnlessHung(done <-chan struct{}, disks ...*datadir.Disk) bool {
	checks := time.NewTicker(time.Second)
	defer checks.Stop()
	for {
		select {
		case <-done:
			return true
		case <-checks.C:
		}
		if slices.ContainsFunc(disks, func(d *datadir.Disk) bool { return w.hungFor(d) > 0 }) {
			return false
		}
	}
}
