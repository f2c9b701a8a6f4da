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

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/base/sparselog"
	"github.com/btrlog/btrlog/internal/node/datadir"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/node/witness"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard"
	"github.com/btrlog/btrlog/internal/shard/archiver/work"
	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/lst/vfs"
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
	crew     *crew

	recovered witness.Position // where the store ended when it was opened
}

// diskChanges numbers the stores that were replaced while the node runs.
//
// A new store can learn of its logs only from the metadata and from other nodes. It must ignore a
// read that began before the loss, which may predate a promise or an ack of the old store (D2, D3).
// It must also wait for a new start to be recorded (DK3). So each read notes the value of announced
// when it begins, and a shard ignores reads from before its own change.
type diskChanges struct {
	cfg         *Config
	log         *sparselog.Logger
	stores      *storeOpener
	renew       func(context.Context) error // records a new start
	startRecall func(context.Context)       // has the shards restore their logs, in the background

	made, announced atomic.Uint64
}

// errBeforeLoss is the result of a read that a shard must ignore.
var errBeforeLoss = errors.New("the read began before the shard's disk was replaced")

// Claimed reports whether a node has used the data directory. It opens no file.
func Claimed(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, datadir.IdentityName))
	return err == nil
}

// openStore gives the thread its core. It tries other disks while they fail.
func (t *thread) openStore() error {
	st, err := t.node.stores.tryDisks(t.index)
	if err != nil {
		return err
	}
	t.core = st.core
	t.store.Store(st)
	return nil
}

// openFirstStore is openStore for a node that starts. If the shard has lost its store, and no disk
// has space for a new one, the node starts all the same. The shard gets an empty stand-in in
// memory, which serves no request, and its thread waits for space.
func (t *thread) openFirstStore() error {
	n := t.node
	tried, err := n.stores.tryDisks(t.index)
	if err == nil {
		t.core = tried.core
		t.store.Store(tried)
		return nil
	}
	if !errors.Is(err, lst.ErrNoSpace) || !tried.Existed || !tried.recovery.Created {
		return err
	}

	inMemory := lst.Options{FS: vfs.NewMem(vfs.MemOptions{}), SegmentBytes: 1 << 20, Salvage: true}
	standIn, err := n.stores.open(tried.Store, inMemory)
	if err != nil {
		return err
	}
	t.core = standIn.core
	t.store.Store(standIn)
	t.vitals.storeless.Store(int64(n.now()))
	return nil
}

// useStore points the thread's helpers at its core.
func (t *thread) useStore() {
	st := t.store.Load()
	t.node.contests.attach(st)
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
	n := t.node
	disk := t.store.Load().Disk
	if disk.Lost() == nil && (err == nil || !n.dir.Lose(disk, err)) {
		return err
	}
	if err := t.replaceStore(); err != nil {
		return errors.Join(disk.Lost(), err)
	}
	return nil
}

// replaceStore gives the thread an empty store. While no disk can take one, the shard is stalled.
// If the thread must stop meanwhile, it returns nil and leaves the shard storeless.
func (t *thread) replaceStore() error {
	n := t.node
	t.abandonStore()
	old := t.core
	for err := t.openStore(); err != nil; err = t.openStore() {
		if !errors.Is(err, lst.ErrNoSpace) && !datadir.IsTrouble(err) {
			return err
		}
		t.vitals.storeless.CompareAndSwap(0, int64(n.now()))
		n.log.Repeat(slog.LevelWarn, "", "a shard has lost its store, and waits until a disk can take a new one",
			"shard", t.index, "error", err)
		select {
		case <-n.done:
			t.stopping.Store(true)
			return nil
		case <-time.After(n.cfg.probeEvery()):
		}
	}
	go func() { _ = old.Close() }() // its disk has failed, and may hang
	// If no disk takes the loss now, the renewal writes it, and the shard waits for that (DK3).
	if err := n.dir.SetLoss(t.index, t.core.Loss()); err != nil && !datadir.IsTrouble(err) {
		return err
	}
	t.vitals.beat.Store(int64(n.now()))
	t.vitals.storeless.Store(0)
	t.useStore()
	t.pipeline.start(t.core, t.socket)
	t.vitals.alive.Store(true)
	for _, o := range n.threads {
		// Not by Post, because a shard that hangs must learn of the loss when it goes on.
		o.inbox.ask(report.Query{Answer: func(protocol.Time) { o.core.Forgot() }, Abandon: func() {}})
		o.socket.Wake()
	}
	t.change = n.changes.made.Add(1)
	n.guard.wantRenewal()
	return nil
}

// abandonStore ends the work that depends on the thread's core. Requests that wait stay queued.
func (t *thread) abandonStore() {
	t.origins = t.pipeline.stop(t.core, t.origins)
	for i := range t.origins {
		if c := t.origins[i].call; c != nil {
			c.end(callLost)
		}
	}
	clear(t.origins)
	t.origins = t.origins[:0]
	t.metrics.Appends = 0
	t.walking = false
	for _, w := range t.walks {
		w.Abandon()
	}
	if t.plan.gather != nil {
		t.plan.gather <- work.Gathered{}
	}
	t.plan.gather = nil
	t.plan.gathered = work.Gathered{}
	t.plan.snapshots = 0
}

// announce records a new start after a store was replaced (DK3), and then has the shard
// restore its logs.
func (c *diskChanges) announce(ctx context.Context) {
	made := c.made.Load()
	c.stores.logDisks(datadir.Lost)
	for err := c.renew(ctx); err != nil; err = c.renew(ctx) {
		if retry.Sleep(ctx, min(time.Second, c.cfg.IdentityCheckEvery)) != nil {
			return
		}
		c.log.Repeat(slog.LevelWarn, "", "cannot record the loss of a disk in the object store; its logs "+
			"wait for that", "error", err)
	}
	c.announced.Store(made)
	c.startRecall(ctx)
}
