package node

import (
	"context"
	"log/slog"

	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/node/engine"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard"
)

// pipeline holds the batches whose writes overlap, and has them answered in order. Only the shard's
// thread uses it. It keeps no core, because the shard gets another one if its disk is lost.
type pipeline struct {
	index  int
	cfg    *Config
	answer func(b *batch, answers shard.Answers, began protocol.Time) (protocol.Time, error)

	socket   *ring.Socket // set by start
	policy   engine.Policy
	flights  [shard.MaxInFlight]batch // a ring of the core's batches in flight
	oldest   int                      // index in flights
	recorded uint64                   // the core's count of records when the last batch ended
}

// start gives the core its queue for overlapped writes, which belongs to this goroutine.
func (p *pipeline) start(core *shard.Core, socket *ring.Socket) {
	p.socket = socket
	cfg := p.cfg
	p.policy = engine.NewPolicy(cfg.Engine)
	queue, why := cfg.Engine.Open(cfg.FS, p.socket)
	if queue != nil {
		core.Overlap(queue)
	}
	if why != nil {
		level := slog.LevelDebug
		if cfg.Engine == engine.URing {
			level = slog.LevelWarn
		}
		cfg.Logger.Log(context.Background(), level, "no io_uring, so writes overlap by threads", "shard", p.index,
			"reason", why)
	}
}

// stop waits for the writes in flight, which remain only after a failure. Their requests get
// no reply from the core, so stop appends them to origins.
func (p *pipeline) stop(core *shard.Core, origins []origin) []origin {
	_ = core.EndOverlap() // that failure is the one that counts
	for i := range p.flights {
		origins = append(origins, p.flights[i].origins...)
	}
	clear(p.flights[:])
	p.oldest = 0
	p.recorded = 0
	return origins
}

// flight returns the place of the i-th oldest batch in flight.
func (p *pipeline) flight(i int) *batch { return &p.flights[(p.oldest+i)%len(p.flights)] }

// weigh sets the records and the load of the batch that ends, and shows the policy all the work
// that is not answered yet. The argument recorded is the core's count of records.
func (p *pipeline) weigh(core *shard.Core, b *batch, recorded uint64) {
	b.records = int(recorded - p.recorded)
	p.recorded = recorded
	if b.records <= 0 {
		return
	}

	b.load = engine.Load(b.records, core.BatchBytes())
	appends := b.appends
	load := b.load
	for i := range core.InFlight() {
		f := p.flight(i)
		appends += f.appends
		load += f.load
	}
	p.policy.Batch(appends, load)
}

// overlap starts the write of a batch without waiting for it, if the policy and the core agree. It
// then keeps the origins, and returns an empty list for those of the next batch.
func (p *pipeline) overlap(core *shard.Core, b *batch, origins []origin) (next []origin, started bool) {
	f := p.flight(core.InFlight())
	if !p.policy.Overlaps() || !core.Start() {
		return nil, false
	}

	next = f.origins[:0]
	*f = *b
	f.origins = origins
	f.forced = true
	f.wrote = b.records > 0
	return next, true
}

// land sends the replies of the batches whose writes have finished. It waits for the oldest ones
// until at most the given number remain in flight.
func (p *pipeline) land(core *shard.Core, most int) error {
	for core.InFlight() > 0 {
		// Earlier replies must not wait for this write, and the outbox is about to reuse their
		// memory.
		if err := p.socket.Flush(); err != nil {
			return err
		}
		answers, ok, err := core.Landed(core.InFlight() > most)
		if !ok {
			return err
		}
		b := &p.flights[p.oldest]
		p.oldest = (p.oldest + 1) % len(p.flights)
		if _, err := p.answer(b, answers, b.ended); err != nil {
			return err
		}
		if core.InFlight() == 0 {
			return p.socket.Flush()
		}
	}
	return core.Err()
}

// shrink releases the memory left over from a burst. No batch may be in flight.
func (p *pipeline) shrink() {
	for i := range p.flights {
		if cap(p.flights[i].origins) > ringBatch {
			p.flights[i].origins = nil
		}
	}
}
