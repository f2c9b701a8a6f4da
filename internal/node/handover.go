package node

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/node/balance"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard"
)

// This file is the border to package balance: what the threads do while a log changes shards.
//
// A frozen log's requests wait in the source's backlog. Only the source's thread changes the log's
// owner, and only after the target has adopted the log. A thread that finds itself the owner
// therefore has the log, or holds its requests. Whatever still reaches the source is passed on.

// balancing is a node's balancer and its goroutine.
type balancing struct {
	balance.Balancer
	ceded   atomic.Uint64 // rises before a source deletes a log's records
	frozen  atomic.Uint64 // the protocol.LogID whose requests wait for a handover, or zero
	stop    context.CancelFunc
	stopped chan struct{} // nil if the balancer does not run
}

// settleOwners finds the shard of each stored log, and finishes a handover that was interrupted.
func (n *Node) settleOwners() error {
	cores := make([]*shard.Core, len(n.threads))
	for i, t := range n.threads {
		cores[i] = t.core
	}
	stored, dropped, err := shard.Settle(cores, n.now())
	if twice := (*shard.Twice)(nil); errors.As(err, &twice) {
		return fmt.Errorf("node: log %v is in %s and in %s: one of them is a copy from elsewhere; "+
			"move that one out of the data directory, and keep it, because it may hold other logs too",
			twice.Log, n.threads[twice.Shards[0]].store.Load().Dir, n.threads[twice.Shards[1]].store.Load().Dir)
	}
	if err != nil {
		return fmt.Errorf("node: %w", err)
	}
	for _, d := range dropped {
		n.cfg.Logger.Info("a log was in two shards; one copy is dropped", "log", d.Log.String(), "kept", d.Kept,
			"dropped", d.Dropped, "needs_repair", d.Doubtful)
	}
	n.owners.Init(n.active, stored)
	n.reviewer.all = len(stored) > 0 // a log may have moved while the node was down
	return nil
}

func (n *Node) startBalancing() {
	b := &n.balancing
	every := n.cfg.BalanceEvery
	b.Host = shardHost{n}
	b.Logger = n.cfg.Logger
	if every < 0 || len(n.threads) < 2 {
		return
	}
	var ctx context.Context
	ctx, b.stop = context.WithCancel(context.Background())
	b.stopped = make(chan struct{})
	go func() {
		defer close(b.stopped)
		b.Run(ctx, len(n.threads), every,
			balance.Policy{Floor: uint64(float64(n.cfg.BalanceAbove) * every.Seconds()), Targets: n.active})
	}()
}

// stopBalancing lets a handover end while the threads still run. Releases that know no handovers
// refuse a directory with an unfinished one.
func (n *Node) stopBalancing() {
	if b := &n.balancing; b.stopped != nil {
		b.stop()
		select {
		case <-b.stopped:
		case <-time.After(closeTimeout):
			n.cfg.Logger.Warn("a handover between shards has not ended; the next start finishes it")
		}
	}
}

// logsOf returns the logs that wait if the given shards are stalled. A frozen log waits for two
// shards, and either may be the stalled one.
func (b *balancing) logsOf(shards []int) *balance.Logs {
	return b.Owners.LogsOf(shards, protocol.LogID(b.frozen.Load()))
}

// shardHost implements balance.Host.
type shardHost struct{ n *Node }

// on calls f on a shard's thread, and waits for that. It returns false if the thread has stopped.
func (s shardHost) on(index int, f func(*thread)) bool {
	t := s.n.threads[index]
	called := make(chan bool, 1)
	q := report.Query{Answer: func(protocol.Time) { f(t); called <- true }, Abandon: func() { called <- false }}
	for t.inbox.ask(q) {
		t.socket.Wake()
		if <-called {
			return true
		}
	}
	return false
}

func (s shardHost) Load(index int) (load shard.Load, err error) {
	if !s.on(index, func(t *thread) { load = t.core.Load() }) {
		err = balance.ErrStopped
	}
	return load, err
}

func (s shardHost) Run(c balance.Choice, h *shard.Handover, route func()) (durable bool, err error) {
	index := c.From
	ended := newCall()
	if h.Next().InTarget() {
		index = c.To
	}
	if !s.on(index, func(t *thread) {
		if step := h.Next(); (step == shard.StepDrop || step == shard.StepDiscard) &&
			t.change > s.n.changes.announced.Load() {
			ended.end(callLost) // the copy on a lost disk is gone only once that loss is on record (DK3)
		} else if t.handOver(c.Log, h, route) {
			// A reply leaves only when its batch is durable (SH1).
			t.refuse(&protocol.Watermark{Log: c.Log}, origin{call: ended}, protocol.Verdict{})
		} else {
			ended.end(callAck)
		}
	}) {
		return false, balance.ErrStopped
	}
	<-ended.done
	return ended.kind == callAck, nil
}

// handOver runs one step of a handover. It reports whether the next must wait for the batch.
func (t *thread) handOver(log protocol.LogID, h *shard.Handover, route func()) (waits bool) {
	step := h.Next()
	switch step {
	case shard.StepFreeze:
		if t.gate.Holds(log) {
			h.Abort(shard.ErrUnsettled)
		}
		t.backlog.freeze(log)
		t.node.balancing.frozen.Store(uint64(log))
	case shard.StepDrop:
		t.node.balancing.ceded.Add(1)
	}
	h.Run(t.core)
	switch step {
	case shard.StepAdopt:
		// Without an entry, the writer would count as silent since the node's start.
		promised, _ := t.core.Machine().Promised(log)
		*t.heardOf(log) = heard{at: t.hearing.clock, epoch: promised, newest: promised}
	case shard.StepResume:
		route()
		t.resume(log, func(*parkedRead) bool { return true })
		t.backlog.thaw()
		t.node.balancing.frozen.Store(0)
		t.dropHeard(log)
		for _, r := range t.postponed {
			t.notify(r)
		}
		t.postponed = nil
	default:
		return true
	}
	return false
}

// passQueue passes the requests that wait for a log to the shard that now owns it.
func (t *thread) passQueue(q *queue, owner int) {
	for q.first < len(q.items) {
		it := t.backlog.pop(q)
		t.dequeued(q.log, &it)
		t.pass(owner, item{msg: it.msg, size: it.size, from: it.from, screened: true})
	}
}

// passReport keeps a report about a log from a shard that does not own the log. The shard would
// ignore most kinds, but would restore the log from its metadata as if it had lost it (D5).
func (t *thread) passReport(r *workReport) (passed bool) {
	log := r.Key.Log
	switch {
	case r.silence != nil:
		log = r.silence.log
	case r.repairResult != nil:
		if log = r.repairResult.log; t.backlog.frozen != nil && t.backlog.frozen.log == log {
			t.postponed = append(t.postponed, *r)
			return true
		}
	case !r.tail && !r.deleted && r.forget == 0 && r.leave == nil && r.flushAge == nil:
		return false // it answers something that this shard has begun
	}
	owner := t.node.threads[t.node.owner(log)]
	if owner == t {
		return false
	}
	if r.silence != nil {
		t.hearing.queries.Add(-1)
		owner.hearing.queries.Add(1)
	}
	owner.notify(*r)
	return true
}
