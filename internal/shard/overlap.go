package shard

import (
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/lst/vfs"
)

// Overlapped commits. Start ends a batch without waiting for its write, and Landed later returns
// its replies. The state machine is then several batches ahead of the disk, which is safe for two
// reasons:
//
//   - Replies leave in the order of their batches, even those of a batch that writes nothing (SH6).
//     The ack of a duplicate, or a read, may describe records of any earlier batch.
//   - Only appends, watermarks and reads are processed while writes are in flight (SH7). Every
//     other change first waits for those writes, and its batch goes through Commit. So no promise,
//     activation or trim overlaps, and no rollback covers more than one batch. The driver calls
//     Await, or takes all replies, before it inspects the shard for its status or for archiving.

// MaxInFlight is the number of batches that may lie between Start and Landed.
const MaxInFlight = vfs.QueueDepth

type overlap struct {
	pipeline *lst.Pipeline // nil: every batch goes through Commit
	flights  [MaxInFlight]flight
	first, n int
	durable  int  // how many of the n batches are
	alone    bool // the current batch must go through Commit
}

// flight is a batch between Start and Landed.
type flight struct {
	Answers
	writes bool
}

// Overlap lets Start write through q. The goroutine that owns q must call EndOverlap before Close.
func (c *Core) Overlap(q vfs.Queue) { c.overlap.pipeline = c.store.Pipeline(q) }

// EndOverlap waits for the writes in flight, discards their replies and closes the queue.
func (c *Core) EndOverlap() error {
	p := c.overlap.pipeline
	c.overlap = overlap{}
	if p == nil {
		return nil
	}
	return p.Close()
}

// InFlight returns the number of batches between Start and Landed.
func (c *Core) InFlight() int { return c.overlap.n }

// Idle reports whether no batch has begun since the last Start or Commit.
func (c *Core) Idle() bool { return c.batchEnded }

// mayOverlap reports whether a request may be processed while writes are in flight (SH7).
func (c *Core) mayOverlap(m protocol.Request) bool {
	switch m := m.(type) {
	case *protocol.Append:
		return m.Kind == protocol.AppendNormal && c.space == protocol.SpaceFree
	case *protocol.Read:
		return !m.Syncs()
	case *protocol.Watermark:
		return true
	}
	return false
}

// Start ends the batch like Commit, but does not wait for the disk. If it returns false, the batch
// is unsuitable. The driver must then take all replies from Landed, and call Commit.
func (c *Core) Start() bool {
	o := &c.overlap
	c.open()
	if o.pipeline == nil || o.alone || o.n == MaxInFlight || c.err != nil || c.relief.carry {
		return false
	}
	c.machine.Finish(&c.out)
	if !c.statesFit() {
		return false
	}
	c.addStatesToBatch()
	writes := c.batch.Len() > 0
	if writes && (!c.out.NeedForce || !o.pipeline.Start(&c.batch)) || !writes && o.n == 0 {
		return false
	}
	if writes && o.n > o.durable {
		c.stats.Overlapped++
	}
	f := &o.flights[(o.first+o.n)%MaxInFlight]
	f.Acks, c.out.Acks = c.out.Acks, f.Acks
	f.Replies, c.out.Replies = c.out.Replies, f.Replies
	f.writes = writes
	c.batchEnded = true
	o.n++
	return true
}

// Landed returns the replies of the oldest batch in flight if it is durable, or waits for that if
// wait is set. They are valid until the next Start. An error is fatal, as for Commit.
func (c *Core) Landed(wait bool) (a Answers, ok bool, err error) {
	o := &c.overlap
	if c.err != nil || o.durable == 0 && !c.advance(wait) {
		return Answers{}, false, c.err
	}
	a = o.flights[o.first].Answers
	o.first = (o.first + 1) % MaxInFlight
	o.n--
	o.durable--
	return a, true, nil
}

// Await waits until every batch in flight is durable. Landed still returns their replies. After an
// error, which is fatal, the driver must not report anything about the shard's logs.
func (c *Core) Await() error {
	for c.advance(true) {
	}
	return c.err
}

// advance reports whether one more batch has become durable.
func (c *Core) advance(wait bool) bool {
	o := &c.overlap
	if o.durable == o.n || c.err != nil {
		return false
	}
	if o.flights[(o.first+o.durable)%MaxInFlight].writes {
		durable, err := o.pipeline.Next(wait)
		if err != nil {
			c.stop(err)
		}
		if !durable {
			return false
		}
		c.stats.Commits++
		c.stats.ForcedCommits++
	}
	o.durable++
	return true
}
