package node

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/base/sparselog"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/node/respond"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard/archiver"
	"github.com/btrlog/btrlog/internal/shard/archiver/work"
	"github.com/btrlog/btrlog/lst"
)

// Archiving. A shard's planner (internal/shard/archiver) runs on the shard's thread and decides
// which jobs are due. A few workers carry out the jobs (internal/shard/archiver/work) and report
// what the object store holds; the planner adds the report to the shard's next batch. A shard's
// thread never waits for the object store (A7).

const (
	// flushTimeout bounds one job's work on the object store. It restarts while a body moves.
	flushTimeout = 2 * time.Minute
	// packRetry is the longest pause after a packing round that failed.
	packRetry = 30 * time.Second
	// watchEvery is the shortest interval at which a shard looks for logs that need a failure
	// snapshot.
	watchEvery = protocol.Time(time.Second) / 4
	// maxJobs bounds the jobs that wait for one crew. The planner offers any further jobs again
	// later.
	maxJobs = 256
)

// job is one job of a shard's planner, with the view of the store that belongs to it.
type job struct {
	archiver.Job
	thread *thread
	view   lst.View
	sums   archive.Checksums
}

// flusher holds the counters that the crews share.
type flusher struct {
	flushed atomic.Uint64 // jobs carried out
	failed  atomic.Uint64 // jobs that ended with an error
	running atomic.Int64
	// snapshots counts completed failure snapshots.
	snapshots atomic.Uint64
	mu        sync.Mutex
	lastErr   string
	lastLog   protocol.LogID // whose job had lastErr
	lastTime  time.Time
	since     time.Time // first failure since the last successful job; zero if none
	unwritten bool      // one of those failures was a write

	spoilt spoilage
}

// newWorker returns the worker that carries out a crew's jobs. The node must already have its
// catalog and its archive.
func (n *Node) newWorker(c *crew) *work.Worker {
	return &work.Worker{Archive: n.archive, Catalog: n.catalog, Now: n.now, Sleep: retry.Sleep,
		Yield: n.urgency.yieldUnlessUrgent,
		Sync: func(ctx context.Context, plans []*protocol.Segment) []protocol.LSN {
			return newSyncer(n).syncAll(ctx, plans)
		},
		Bound: func(ctx context.Context) (context.Context, context.CancelFunc) {
			return timelimit.Transfer(ctx, flushTimeout)
		},
		Spread: n.cfg.FlushGrace / work.PaceShare, Waiting: func() int { return len(c.jobs) }}
}

// note counts the outcome of a job.
func (f *flusher) note(log *sparselog.Logger, r *work.Result) {
	switch {
	case r.Outcome == archiver.Done:
		f.flushed.Add(1)
		f.mu.Lock()
		// A store that refuses writes may still list, so an empty listing proves nothing.
		if !f.unwritten || !r.Key.IsListing() || len(r.Objects) > 0 {
			f.since, f.unwritten = time.Time{}, false
			if r.Key.Log == f.lastLog {
				f.lastErr = ""
			}
		}
		f.mu.Unlock()
		return
	case r.Outcome == archiver.Stale, r.Outcome == archiver.Untried, r.Outcome == archiver.Hashed:
		return // planned again
	case r.Outcome == archiver.Unsynced: // the counters below would blame the object store
		log.Repeat(slog.LevelWarn, "", "records not archived yet, will be tried again",
			"log", r.Key.Log.String(), "reason", r.Err)
		return
	case errors.Is(r.Err, context.Canceled):
		return // the node stops
	}
	f.failed.Add(1)
	f.mu.Lock()
	f.lastErr, f.lastLog, f.lastTime = r.Err.Error(), r.Key.Log, time.Now()
	f.unwritten = f.unwritten || !r.Key.IsListing()
	if f.since.IsZero() {
		f.since = f.lastTime
	}
	f.mu.Unlock()
	log.Repeat(slog.LevelWarn, "", "segment not archived, will be tried again",
		"log", r.Key.Log.String(), "first", r.Key.First, "error", r.Err)
}

// failing returns for how long all jobs have been failing, and the latest error. It returns 0 if
// the last job succeeded or if there was none.
func (f *flusher) failing() (time.Duration, string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.since.IsZero() {
		return 0, ""
	}
	return time.Since(f.since), f.lastErr
}

// errorLingers is how long the success of other logs leaves an error standing. A job that still
// fails is tried again sooner.
const errorLingers = time.Minute

// last returns the latest error and its time, or "" if archiving has recovered from it.
func (f *flusher) last() (string, time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.since.IsZero() && time.Since(f.lastTime) > errorLingers {
		return "", time.Time{}
	}
	return f.lastErr, f.lastTime
}

// planning is a shard's planner, and the numbers that other threads may read.
type planning struct {
	*archiver.Planner
	dispatch  func(archiver.Job) bool // thread.dispatch
	monitor   func(protocol.Incarnation, protocol.Time)
	lacks     func(protocol.LogID)
	pending   atomic.Int64 // ranges that are or will be due
	snapshots uint64       // the count already added to flusher.snapshots
	gather    gathering    // not nil while the packer waits for ranges to pack
	gathered  work.Gathered
	tally     work.Tally
}

// makePlanner makes the thread's planner. The thread must already have its core.
func (t *thread) makePlanner() {
	n := t.node
	t.plan.dispatch, t.plan.monitor, t.plan.lacks = t.dispatch, n.watcher.seek, n.tails.lacks
	t.plan.tally = work.Tally{}
	if n.cfg.Compression == archive.NoCompression { // The tally is of the records as they are.
		t.core.Watch(&t.plan.tally)
	}
	store := n.cfg.storeOptions(len(n.threads))
	t.plan.Planner = archiver.New(archiver.Config{
		Grace: protocol.Time(n.cfg.FlushGrace), PackEvery: protocol.Time(max(n.cfg.PackEvery, 0)),
		WatchEvery: min(protocol.Time(n.cfg.PeerInterval), watchEvery), Retry: protocol.Time(tickEvery),
		CacheBytes: uint64(store.TailCacheBytes), MaxCacheBytes: uint64(store.MaxTailCacheBytes)}, t.core)
}

// archive passes the jobs that are due to the workers, and wakes the packer if it is needed.
func (t *thread) archive(now protocol.Time) {
	w := &t.node.watcher
	world := archiver.World{Answered: t.node.flusher.flushed.Load(), Living: w.living.Load(), Monitor: t.plan.monitor,
		Short: t.relief.relieve(now, t.store.Load(), t.plan.Planner), Lacks: t.plan.lacks,
		Written: uint64(t.core.Store().Stats().WrittenBytes)}
	if t.plan.Tick(now, world, t.plan.dispatch) {
		signal(t.crew().wake)
	}
	t.core.Store().ResizeTailCache(int(t.plan.CacheBytes()))
	if t.plan.CacheTight() {
		t.node.urgency.raise(now)
	}
	t.gatherSome(now)
	t.plan.pending.Store(int64(t.plan.Pending()))
	if s := t.plan.Snapshots(); s != t.plan.snapshots {
		t.node.flusher.snapshots.Add(s - t.plan.snapshots)
		t.plan.snapshots = s
	}
}

// dispatch passes a job to the workers. It returns false if their queue is full.
func (t *thread) dispatch(j archiver.Job) bool {
	c := t.crew()
	t.node.crews.link.noteQueued(uploadBytes(&j), t.node.crews.waitingJobs())
	select {
	case c.jobs <- job{Job: j, thread: t, view: t.core.View(), sums: t.plan.tally.Of(j.Segment)}:
		signal(c.queued)
		return true
	default:
		return false
	}
}

func (n *Node) serveArchiveTails(w http.ResponseWriter, r *http.Request) {
	by, _ := r.Context().Value(callerKey{}).(*caller)
	if by != nil && !by.identity.Node && !by.identity.Has(auth.Admin) {
		n.deny(w, r, by.identity.Forbid("use "+r.URL.Path))
		return
	}
	const idBytes = 21 // twenty digits and a comma
	var logs []protocol.LogID
	if err := json.NewDecoder(io.LimitReader(r.Body, protocol.MaxLogs*idBytes)).Decode(&logs); err != nil {
		http.Error(w, "the body must be a JSON array of log IDs: "+err.Error(), http.StatusBadRequest)
		return
	}
	for _, log := range logs {
		n.threads[n.owner(log)].notify(tailWanted{log})
	}
	respond.JSON(w, struct{}{})
}
