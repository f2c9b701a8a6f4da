package node

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/node/datadir"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard"
	"github.com/btrlog/btrlog/internal/shard/archiver/work"
	"github.com/btrlog/btrlog/lst"
)

// A shard whose disk is lost keeps its thread, its port and its logs, and gets an empty store on
// another disk. That store has a loss of unknown extent, so the shard abstains until it has
// restored each log from the metadata and the other nodes (D1 to D6). Package datadir chooses the
// disks.

// shardStore is the store of a shard, as other goroutines than its thread may see it.
type shardStore struct {
	datadir.Store
	core     *shard.Core
	recovery lst.RecoveryReport
}

// diskChanges numbers the stores that were replaced while the node runs.
//
// A new store can learn of its logs only from the metadata and from other nodes. It must ignore a
// read that began before the loss, which may predate a promise or an ack of the old store (D2, D3).
// It must also wait for a new start to be recorded (DK3). So each read notes the value of announced
// when it begins, and a shard ignores reads from before its own change.
type diskChanges struct {
	made, announced atomic.Uint64
}

// errBeforeLoss is the result of a read that a shard must ignore.
var errBeforeLoss = errors.New("the read began before the shard's disk was replaced")

// Claimed reports whether a node has used the data directory. It opens no file.
func Claimed(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, datadir.IdentityName))
	return err == nil
}

// arrangeDisks gives each shard its disk.
func (n *Node) arrangeDisks() error {
	stayed, err := n.dir.Arrange(n.cfg.Shards, func(from, to string) {
		n.enter("moving " + from + " to " + to)
		n.cfg.Logger.Warn("moving a shard's store, to use all disks", "from", from, "to", to)
	})
	for _, why := range stayed {
		n.cfg.Logger.Warn("the shards are not spread evenly over the disks", "error", why)
	}
	return err
}

// openStore gives the thread its core. It tries other disks while they fail.
func (t *thread) openStore() error {
	n := t.node
	for {
		place, err := n.dir.Store(t.index)
		if err != nil {
			return err
		}
		st, opt := &shardStore{Store: place}, n.cfg.storeOptions(len(n.threads))
		if st.Existed {
			st.core, st.recovery, err = shard.Reopen(st.Dir, opt, n.dir.Inc, st.Loss, protocol.Rules{}, n.now())
		} else {
			st.core, st.recovery, err = shard.Open(st.Dir, opt, n.dir.Inc, protocol.Rules{}, n.now())
		}
		if err == nil {
			t.core = st.core
			t.store.Store(st)
			return nil
		}
		if !n.dir.Lose(st.Disk, err) {
			return err
		}
	}
}

// useStore points the thread's helpers at its core.
func (t *thread) useStore() {
	st := t.store.Load()
	t.makePlanner()
	t.walks = t.reporter.Open(t.core, st.Dir, &st.recovery)
}

// dropOvertaken empties each outdated store that has a log in common with another shard. The log
// has gone on there, and one log cannot have two states (ND2).
func (n *Node) dropOvertaken() error {
	for _, t := range n.threads {
		st := t.store.Load()
		if !st.Outdated() || !slices.ContainsFunc(t.core.Logs(), func(l protocol.LogStatus) bool {
			return slices.ContainsFunc(n.threads, func(o *thread) bool {
				_, has := o.core.Log(l.Log)
				return has && o != t
			})
		}) {
			continue
		}
		err := t.core.Close()
		if err == nil {
			err = n.dir.SetAside(st.Store)
		}
		if err == nil {
			err = t.openStore()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// surviveDisk takes the outcome of a turn. If the shard's disk is lost, it replaces the store.
// Otherwise it returns the error, which stops the node.
func (t *thread) surviveDisk(err error) error {
	n, disk := t.node, t.store.Load().Disk
	if disk.Lost() == nil && (err == nil || !n.dir.Lose(disk, err)) {
		return err
	}
	t.abandonStore()
	old := t.core
	if err := t.openStore(); err != nil {
		return errors.Join(disk.Lost(), err)
	}
	go func() { _ = old.Close() }() // its disk has failed, and may hang
	if err := n.dir.SetLoss(t.index, t.core.Loss()); err != nil {
		return err
	}
	t.useStore()
	t.startEngine()
	t.alive.Store(true)
	for _, o := range n.threads {
		o.Post(report.Query{Answer: func(protocol.Time) { o.core.Forgot() }, Abandon: func() {}})
	}
	t.change = n.changes.made.Add(1)
	n.guard.wantRenewal()
	return nil
}

// abandonStore ends the work that depends on the thread's core. Requests that wait stay queued.
func (t *thread) abandonStore() {
	t.stopEngine()
	for i := range t.origins {
		if c := t.origins[i].call; c != nil {
			c.end(callLost)
		}
	}
	clear(t.origins)
	t.origins, t.metrics.Appends = t.origins[:0], 0
	for _, w := range t.walks {
		w.Abandon()
	}
	if t.plan.gather != nil {
		t.plan.gather <- work.Gathered{}
	}
	t.plan.gather, t.plan.gathered, t.plan.snapshots = nil, work.Gathered{}, 0
}

// announceChanges records a new start after a store was replaced (DK3), and then has the shard
// restore its logs.
func (n *Node) announceChanges(ctx context.Context) {
	made := n.changes.made.Load()
	n.logDisks(datadir.Lost)
	for err := n.renew(ctx); err != nil; err = n.renew(ctx) {
		if sleep(ctx, min(time.Second, n.cfg.IdentityCheckEvery)) != nil {
			return
		}
		n.log.Repeat(slog.LevelWarn, "", "cannot record the loss of a disk in the object store; its logs "+
			"wait for that", "error", err)
	}
	n.changes.announced.Store(made)
	n.repairer.wg.Go(func() { n.recall(ctx) })
}

// logDisks logs what the operator must know about the disks in one condition, or about all.
func (n *Node) logDisks(only datadir.Condition) {
	states := n.dir.States()
	if only != "" {
		states = slices.DeleteFunc(states, func(s datadir.State) bool { return s.Condition != only })
	}
	for _, f := range report.JudgeDisks(states) {
		n.cfg.Logger.Warn(f.Message, "fix", f.Fix)
	}
}
