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
	active int // see Node.active

	ceded   atomic.Uint64 // rises before a source deletes a log's records
	frozen  atomic.Uint64 // the protocol.LogID whose requests wait for a handover, or zero
	cancel  context.CancelFunc
	stopped chan struct{} // nil if the balancer does not run
}

// settleOwners finds the shard of each stored log, and finishes a handover that was interrupted.
func (b *balancing) settleOwners(stores []*shardStore, now protocol.Time) (hasLogs bool, _ error) {
	cores := make([]*shard.Core, len(stores))
	for i, st := range stores {
		cores[i] = st.core
	}
	stored, dropped, err := shard.Settle(cores, now)
	if twice := (*shard.Twice)(nil); errors.As(err, &twice) {
		return false, fmt.Errorf("node: log %v is in %s and in %s: one of them is a copy from elsewhere; "+
			"move that one out of the data directory, and keep it, because it may hold other logs too",
			twice.Log, stores[twice.Shards[0]].Dir, stores[twice.Shards[1]].Dir)
	}
	if err != nil {
		return false, fmt.Errorf("node: %w", err)
	}
	for _, d := range dropped {
		b.Logger.Info("a log was in two shards; one copy is dropped", "log", d.Log.String(), "kept", d.Kept,
			"dropped", d.Dropped, "needs_repair", d.Doubtful)
	}
	b.Owners.Init(b.active, stored)
	return len(stored) > 0, nil
}

func (b *balancing) start(cfg *Config, shards int) {
	every := cfg.BalanceEvery
	if every < 0 || shards < 2 {
		return
	}
	var ctx context.Context
	ctx, b.cancel = context.WithCancel(context.Background())
	b.stopped = make(chan struct{})
	go func() {
		defer close(b.stopped)
		b.Run(ctx, shards, every,
			balance.Policy{Floor: uint64(float64(cfg.BalanceAbove) * every.Seconds()), Targets: b.active})
	}()
}

// stop lets a handover end while the threads still run. Releases that know no handovers
// refuse a directory with an unfinished one.
func (b *balancing) stop() {
	if b.stopped != nil {
		b.cancel()
		select {
		case <-b.stopped:
		case <-time.After(closeTimeout):
			b.Logger.Warn("a handover between shards has not ended; the next start finishes it")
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
		} else if t.handovers.run(t.core, c.Log, h, route) {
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

// handoverHost is what a handoverSide needs of its thread.
type handoverHost interface {
	heardOf(protocol.LogID) *heard
	dropHeard(protocol.LogID)
	resume(log protocol.LogID, due func(*parkedRead) bool)
	resubscribe(protocol.LogID)
	notify(workReport)
}

// handoverSide is one shard's part in handovers, as source or target. Only its thread uses it.
type handoverSide struct {
	host      handoverHost
	balancing *balancing
	gate      *protocol.Gate[origin]
	backlog   *backlog
	hearing   *hearing

	postponed []workReport // about the frozen log
}

// postpone keeps a report until the handover ends, if its log is frozen.
func (s *handoverSide) postpone(log protocol.LogID, r workReport) (kept bool) {
	if frozen := s.backlog.frozen; frozen == nil || frozen.log != log {
		return false
	}
	s.postponed = append(s.postponed, r)
	return true
}

// run takes one step of a handover. It reports whether the next must wait for the batch.
func (s *handoverSide) run(core *shard.Core, log protocol.LogID, h *shard.Handover, route func()) (waits bool) {
	step := h.Next()
	switch step {
	case shard.StepFreeze:
		if s.gate.Holds(log) {
			h.Abort(shard.ErrUnsettled)
		}
		s.backlog.freeze(log)
		s.balancing.frozen.Store(uint64(log))
	case shard.StepDrop:
		s.balancing.ceded.Add(1)
	}
	h.Run(core)
	switch step {
	case shard.StepAdopt:
		// Without an entry, the writer would count as silent since the node's start.
		promised, _ := core.Machine().Promised(log)
		*s.host.heardOf(log) = heard{at: s.hearing.clock, epoch: promised, newest: promised}
	case shard.StepResume:
		route()
		s.host.resume(log, func(*parkedRead) bool { return true })
		s.host.resubscribe(log)
		s.backlog.thaw()
		s.balancing.frozen.Store(0)
		s.host.dropHeard(log)
		for _, r := range s.postponed {
			s.host.notify(r)
		}
		s.postponed = nil
	default:
		return true
	}
	return false
}

// passIfMoved passes on the requests that wait for a log, if another shard now owns it.
func (t *thread) passIfMoved(q *queue) {
	owner := t.node.owner(q.log)
	if owner == t.index {
		return
	}
	for q.first < len(q.items) {
		it := t.backlog.pop(q)
		t.dequeued(q.log, &it)
		t.pass(owner, item{msg: it.msg, size: it.size, from: it.from, screened: true})
	}
}
