package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/node/datadir"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/node/witness"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard"
	"github.com/btrlog/btrlog/internal/shard/archiver/work"
	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/lst/vfs"
	"github.com/btrlog/btrlog/retry"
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
	_, err := t.tryDisks()
	return err
}

// tryDisks is like openStore. After an error, it returns the last store that it tried, if any.
func (t *thread) tryDisks() (*shardStore, error) {
	n := t.node
	for {
		place, err := n.dir.Store(t.index)
		if err != nil {
			return nil, err
		}
		st, err := n.openWatched(place)
		if err == nil {
			t.core = st.core
			t.store.Store(st)
			return st, nil
		}
		if !n.dir.Lose(place.Disk, err) {
			return st, err
		}
	}
}

// open opens the store at a place. The result is not nil even after an error.
func (n *Node) open(place datadir.Store, opt lst.Options) (*shardStore, error) {
	st := &shardStore{Store: place, crew: n.crews.byDisk[place.Disk]}
	var err error
	if st.Existed {
		st.core, st.recovery, err = shard.Reopen(st.Dir, opt, n.dir.Inc, st.Loss, protocol.Rules{}, n.now())
	} else {
		st.core, st.recovery, err = shard.Open(st.Dir, opt, n.dir.Inc, protocol.Rules{}, n.now())
	}
	if err == nil {
		end := st.recovery.End
		st.recovered = witness.Position{Loss: st.core.Loss(), Segment: end.Segment, Offset: end.Offset}
	}
	return st, err
}

// openWatched opens the store at a place. A recovery may take long, so it has no deadline. But
// while the node starts, it fails if one of several disks stops answering its probes. The next
// start then finds that disk hung, and can go on without it.
func (n *Node) openWatched(place datadir.Store) (*shardStore, error) {
	opt := n.cfg.storeOptions(len(n.threads))
	if n.serving() || len(n.dir.Working()) == 1 {
		return n.open(place, opt)
	}
	type outcome struct {
		store *shardStore
		err   error
	}
	opened := make(chan outcome, 1)
	go func() {
		st, err := n.open(place, opt)
		opened <- outcome{store: st, err: err}
	}()
	probes := time.NewTicker(n.cfg.probeEvery())
	defer probes.Stop()
	for place.Disk.HungFor() < n.cfg.StartTimeout {
		select {
		case o := <-opened:
			return o.store, o.err
		case <-probes.C:
			n.dir.Probe(place.Disk)
		}
	}
	return nil, fmt.Errorf("the disk of %s has begun to hang during the start; start the node again", place.Dir)
}

// openFirstStore is openStore for a node that starts. If the shard has lost its store, and no disk
// has space for a new one, the node starts all the same. The shard gets an empty stand-in in
// memory, which serves no request, and its thread waits for space.
func (t *thread) openFirstStore() error {
	n := t.node
	tried, err := t.tryDisks()
	if !errors.Is(err, lst.ErrNoSpace) || !tried.Existed || !tried.recovery.Created {
		return err
	}
	inMemory := lst.Options{FS: vfs.NewMem(vfs.MemOptions{}), SegmentBytes: 1 << 20, Salvage: true}
	standIn, err := n.open(tried.Store, inMemory)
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
	t.startEngine()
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
	t.stopEngine()
	for i := range t.origins {
		if c := t.origins[i].call; c != nil {
			c.end(callLost)
		}
	}
	clear(t.origins)
	t.origins = t.origins[:0]
	t.metrics.Appends = 0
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

// announceChanges records a new start after a store was replaced (DK3), and then has the shard
// restore its logs.
func (n *Node) announceChanges(ctx context.Context) {
	made := n.changes.made.Load()
	n.logDisks(datadir.Lost)
	for err := n.renew(ctx); err != nil; err = n.renew(ctx) {
		if retry.Sleep(ctx, min(time.Second, n.cfg.IdentityCheckEvery)) != nil {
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
