package node

import (
	"context"
	"time"

	"github.com/btrlog/btrlog/internal/base/parallel"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// syncPatience bounds the syncs of one job, or of one pack.
	syncPatience = 10 * time.Second
	// syncsAtOnce is for the logs of a pack. Requests that reach a shard together share one sync.
	syncsAtOnce = 8
	// stragglerWait is how long a sync waits for the nodes beyond the quorum. Their copies fill the
	// others' holes, and a request that is cancelled costs its connection.
	stragglerWait = 50 * time.Millisecond
)

// syncer has the nodes of a log with memory durability sync records before they are archived (A9).
type syncer struct {
	self     protocol.Incarnation
	living   func() *protocol.Living
	threadOf func(protocol.LogID) *thread
	readPeer func(context.Context, protocol.Incarnation, *protocol.Read) (*protocol.ReadReply, protocol.NodeID, error)
	review   func(...protocol.LogID)
}

func newSyncer(n *Node) syncer {
	return syncer{
		self:     n.dir.Inc,
		living:   n.watcher.living.Load,
		threadOf: func(log protocol.LogID) *thread { return n.threads[n.owner(log)] },
		readPeer: n.readPeer,
		review:   n.ReviewLogs,
	}
}

// syncAll implements work.Worker.Sync.
func (s syncer) syncAll(ctx context.Context, plans []*protocol.Segment) []protocol.LSN {
	ctx, cancel := context.WithTimeout(ctx, syncPatience)
	defer cancel()
	synced := make([]protocol.LSN, len(plans))
	syncOne := func(ctx context.Context, i int) error {
		synced[i] = s.sync(ctx, plans[i])
		return nil
	}
	// A range that the deadline leaves out keeps its zero, and so waits for the next round.
	_ = parallel.Each(ctx, syncsAtOnce, parallel.Indexes(plans), syncOne)
	return synced
}

func (s syncer) sync(ctx context.Context, plan *protocol.Segment) protocol.LSN {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	peers := plan.Volatile.Peers()
	answers := make(chan *protocol.ReadReply, len(peers))
	for _, peer := range peers {
		go func() { answers <- s.ask(ctx, peer, plan.Log) }()
	}

	var replies []*protocol.ReadReply
	var synced protocol.LSN
	var impatience *time.Timer
	for range peers {
		if reply := <-answers; reply != nil {
			replies = append(replies, reply)
		}
		synced = plan.Volatile.SyncedThrough(replies)
		if synced >= plan.Last && impatience == nil {
			impatience = time.AfterFunc(stragglerWait, cancel)
		}
	}

	if impatience == nil {
		s.review(plan.Log) // this node may have missed an epoch
	} else {
		impatience.Stop()
	}
	return synced
}

// ask returns nil if the node does not answer. The heartbeats report why.
func (s syncer) ask(ctx context.Context, peer protocol.Incarnation, log protocol.LogID) *protocol.ReadReply {
	if peer == s.self {
		return s.askSelf(ctx, log)
	}
	if s.living().DownFor(peer, log) {
		return nil
	}
	reply, _, err := s.readPeer(ctx, peer, protocol.SyncRequest(log))
	if err != nil {
		return nil
	}
	return reply
}

// askSelf avoids the network, because a node may not reach the address that it advertises.
func (s syncer) askSelf(ctx context.Context, log protocol.LogID) *protocol.ReadReply {
	t := s.threadOf(log)
	c := newCall()
	request := protocol.SyncRequest(log)
	if !t.inbox.put(item{msg: request, size: request.MemoryBytes(), from: origin{call: c}}) {
		return nil
	}
	t.socket.Wake()

	select {
	case <-c.done:
		reply, _ := c.reply.Msg.(*protocol.ReadReply) // nil if the shard has stopped
		return reply
	case <-ctx.Done():
		return nil
	}
}
