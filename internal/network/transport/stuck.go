package transport

import (
	"sync/atomic"

	"github.com/btrlog/btrlog/internal/protocol"
)

// This file keeps logs that cannot commit from using up the budget of those that can (FL6).
//
// A charge stands for bytes that the node must write before it gets to new ones. That is not true
// of bytes for a shard whose disk hangs, or of bytes that never reach the node. Their charge is
// stuck, and only other stuck logs count it. Dropping it instead would let every log fill its
// window during an outage, and bury the node when it returns.
//
// A shard that stops may only be the first to show that its whole node is gone. So all logs count
// the stuck charges until the node has stored something again.

const (
	// shardStuckAfter is how long a shard may owe acks without sending any. Then all its logs are
	// stuck, even those that have yet to append. A mistake is cheap, because they still share one
	// budget.
	shardStuckAfter = slowCommit
	// logStuckAfter is the same for one log, on a shard that answers others. It is far longer than
	// a commit takes within the budget, or each mistake would add to an overload.
	logStuckAfter = 6 * slowCommit
)

// pulse says whether a shard acknowledges the appends of any of the client's logs.
type pulse struct {
	ackedAt atomic.Int64
	stopped atomic.Bool
}

// pulse returns that of the log's shard. The logs whose shard is unknown share their node's.
func (p *Peer) pulse() *pulse {
	if p.lastLane != nil {
		return &p.lastLane.pulse
	}
	return &p.Node.budget.pulse
}

// noteStored takes the news that the node has stored an append of the log.
func (p *Peer) noteStored(now protocol.Time) {
	p.owedSince = 0
	shard := p.pulse()
	shard.ackedAt.Store(int64(now))
	if shard.stopped.Load() {
		shard.stopped.Store(false)
	}

	if b := &p.Node.budget; b.maybeGone.Load() {
		b.maybeGone.Store(false)
		p.endpoint.transport.serveWaiting()
	}
}

// NoteWait decides whether the log's charge is stuck. Call it after each step of the log, behind
// Charge. Retransmissions make sure that there are steps.
func (p *Peer) NoteWait(now protocol.Time) {
	if p.charged == 0 {
		p.owedSince = 0
	} else if p.owedSince == 0 {
		p.owedSince = now
	}
	var waited protocol.Time
	if p.owedSince != 0 {
		waited = now - p.owedSince
	}
	shard := p.pulse()
	silent := now-protocol.Time(shard.ackedAt.Load()) > shardStuckAfter
	if waited > shardStuckAfter && silent && !shard.stopped.Load() {
		p.Node.budget.maybeGone.Store(true)
		shard.stopped.Store(true)
	}
	p.setStuck(waited > logStuckAfter || shard.stopped.Load())
}

// followShard is NoteWait for a log with nothing in flight. It has had no recent step.
func (p *Peer) followShard() {
	if p.charged != 0 {
		return
	}
	shard := p.pulse()
	if p.followed.Load() != shard {
		p.followed.Store(shard)
	}
	p.setStuck(shard.stopped.Load())
}

// wouldBeStuck is for a log that waits in the queue, whose shard may have stopped meanwhile.
func (p *Peer) wouldBeStuck() bool {
	shard := p.followed.Load()
	return shard != nil && shard.stopped.Load()
}

// setStuck moves the log's charge into the stuck part of the node's budget, or out of it.
func (p *Peer) setStuck(stuck bool) {
	if p.stuck == stuck {
		return
	}
	p.stuck = stuck
	if p.charged == 0 {
		return
	}
	if !stuck {
		p.Node.budget.stuck.change(p.charged, 0)
		return
	}
	p.Node.budget.stuck.change(0, p.charged)
	p.endpoint.transport.serveWaiting()
}

// rivals returns the sum and the number of the charges that count for a log, its own included.
func (b *budget) rivals(stuck bool) (load, logs int64) {
	load = b.load.Load()
	logs = b.logs.Load()
	if stuck || b.maybeGone.Load() {
		return load, logs
	}
	return load - b.stuck.load.Load(), logs - b.stuck.logs.Load()
}
