package node

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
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

// relieve runs at every tick, and reports whether the shard is short of space.
func (t *thread) relieve(now protocol.Time) (short bool) {
	if !t.core.Relieve(now, t.plan.Works(now)) {
		return false
	}
	t.node.flusher.urgentUntil.Store(int64(now + urgentFor))
	if now >= t.plan.nextHurry && !t.plan.Gathering() && !t.plan.Idle() {
		t.plan.nextHurry = now + hurryEvery
		signal(t.crew().hurry)
	}
	t.wakeReclaimer()
	return true
}

// urgent reports whether appends wait for archiving or soon will, or whether unread records are
// about to leave a cache. Archiving must then get its full share of the CPU. In the background, on
// a busy host, it takes many seconds to free a file.
func (n *Node) urgent() bool { return n.now() < protocol.Time(n.flusher.urgentUntil.Load()) }

func (n *Node) yieldUnlessUrgent() {
	if !n.urgent() {
		yieldCPU()
	}
}

// atFittingPriority calls archive for a background thread. Only a privileged thread can regain its
// priority, so urgent work moves to another one.
func (n *Node) atFittingPriority(archive func()) {
	if !n.urgent() {
		archive()
		return
	}
	var wg sync.WaitGroup
	wg.Go(archive)
	wg.Wait()
}

func (t *thread) wakeReclaimer() {
	select {
	case t.reclaim <- struct{}{}:
	default:
	}
}

// lacks notes a log that has a hole on this node, which no archived object closes.
func (f *flusher) lacks(log protocol.LogID) {
	select {
	case f.lacking <- log:
	default:
	}
}

// askForTails asks the other nodes to archive the logs that this node lacks records of, until ctx
// ends. They may have space, and would then wait for the flush age.
func (n *Node) askForTails(ctx context.Context) {
	for {
		var logs []protocol.LogID
		select {
		case <-ctx.Done():
			return
		case log := <-n.flusher.lacking:
			logs = append(logs, log)
		}
		for len(n.flusher.lacking) > 0 && len(logs) < maxLacking {
			logs = append(logs, <-n.flusher.lacking)
		}
		n.watcher.mu.Lock()
		peers := slices.Clone(n.watcher.nodes)
		n.watcher.mu.Unlock()
		each := map[protocol.NodeID][]protocol.LogID{}
		for _, peer := range peers {
			if peer.State != meta.Retired && !peer.Stopped && !peer.Failed {
				each[peer.ID] = logs
			}
		}
		n.reporter.AskToArchive(ctx, peers, each)
	}
}
