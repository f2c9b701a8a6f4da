package node

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard/archiver"
)

// What a node does for a shard that is short of disk space; see internal/shard/relief.go.

const (
	// hurryEvery is how often such a shard asks for a round of the packer. Each round costs a
	// listing.
	hurryEvery = protocol.Time(500 * time.Millisecond)
	// urgentFor is how long archiving stays urgent after a shard last was short of space.
	urgentFor = protocol.Time(time.Second)
	// maxLacking bounds the logs that wait to be named to the other nodes. The planner names a log
	// again if it has been left out.
	maxLacking = 1024
)

// relief frees space for one shard. Only the shard's thread uses it.
type relief struct {
	urgency       *urgency
	wakeReclaimer func()

	nextHurry protocol.Time // see hurryEvery
}

// relieve runs at every tick, and reports whether the shard is short of space.
func (r *relief) relieve(now protocol.Time, store *shardStore, plan *archiver.Planner) (short bool) {
	if !store.core.Relieve(now, plan.Works(now)) {
		return false
	}
	r.urgency.raise(now)
	if now >= r.nextHurry && !plan.Gathering() && !plan.Idle() {
		r.nextHurry = now + hurryEvery
		signal(store.crew.hurry)
	}
	r.wakeReclaimer()
	return true
}

func (t *thread) wakeReclaimer() {
	select {
	case t.reclaim <- struct{}{}:
	default:
	}
}

// urgency says whether archiving gives way to other threads. Any goroutine may use it.
type urgency struct {
	now   func() protocol.Time
	until atomic.Int64 // a protocol.Time
}

// raise makes archiving urgent for a while.
func (u *urgency) raise(now protocol.Time) { u.until.Store(int64(now + urgentFor)) }

// urgent reports whether appends wait for archiving or soon will, or whether unread records are
// about to leave a cache. Archiving must then get its full share of the CPU. If it yields on
// a busy host, it takes many seconds to free a file.
func (u *urgency) urgent() bool { return u.now() < protocol.Time(u.until.Load()) }

func (u *urgency) yieldUnlessUrgent() {
	if !u.urgent() {
		yieldCPU()
	}
}

// tailAsker has the other nodes archive the records that this node lacks.
type tailAsker struct {
	watcher  *watcher
	reporter *report.Reporter

	lacking chan protocol.LogID
}

// lacks notes a log that has a hole on this node, which no archived object closes.
func (a *tailAsker) lacks(log protocol.LogID) {
	select {
	case a.lacking <- log:
	default:
	}
}

// run asks the other nodes to archive the logs that this node lacks records of, until ctx
// ends. They may have space, and would then wait for the flush age.
func (a *tailAsker) run(ctx context.Context) {
	for {
		var logs []protocol.LogID
		select {
		case <-ctx.Done():
			return
		case log := <-a.lacking:
			logs = append(logs, log)
		}
		for len(a.lacking) > 0 && len(logs) < maxLacking {
			logs = append(logs, <-a.lacking)
		}
		a.watcher.mu.Lock()
		peers := slices.Clone(a.watcher.nodes)
		a.watcher.mu.Unlock()
		each := map[protocol.NodeID][]protocol.LogID{}
		for _, peer := range peers {
			if peer.State != meta.Retired && !peer.Stopped && !peer.Failed {
				each[peer.ID] = logs
			}
		}
		a.reporter.AskToArchive(ctx, peers, each)
	}
}
