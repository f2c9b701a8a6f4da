package sim

import (
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
)

// A discard gives up the end of a healthy log (P16). The simulated ones name any end, and the gate
// often refuses them at the last moment. The nemesis kills their clients like writers.

// seedsWithoutDiscards is above the seeds that tests, mutants and seeds.txt rely on.
const seedsWithoutDiscards = 20_000

var discardWorld = &focus{name: "discards", adjust: func(p *params) {
	p.discards = true
	p.maintainers = 1
	p.maintainEvery = 3 * second
	p.steady = false
	p.nodes = 4
	p.life = 4 * second
	p.think = pick(derive(p.seed, "discards"), 20*millisecond, 200*millisecond)
	p.storeDelay = 10 * millisecond
	p.storeLost = 0.05
	p.netLoss = 0.02
	p.faults = []weighted{{"isolate", 1}, {"powerAfterPromise", 1}}
}}

// startDiscarder starts a process that keeps discarding the end of a log, until the world heals.
func (w *world) startDiscarder(l *simLog) {
	c := w.newClient("discarder", func(c *client) {
		for {
			c.proc.sleep(between(c.rng, 0, second))
			if w.healed || l.deleted {
				return
			}
			c.discard(l)
		}
	})
	c.respawn = func() { w.startDiscarder(l) }
}

// discard tries once. The attempts trace and check their own errors.
func (c *client) discard(l *simLog) {
	end := c.chooseEnd(l, c.world.check.log(l.id).acked)
	in := &intent{log: l, discards: true, refused: c.rng.IntN(2) == 0}
	d := meta.Destruction{Name: l.name, ID: l.id, Reason: func(*meta.LogRecord) error {
		if in.refused && in.attempt != nil && in.attempt.link != nil { // it has passed all but the install
			return &meta.Error{Op: "discard", Kind: meta.ErrHeld}
		}
		return nil
	}}
	_ = c.pursue(in, func(t *takeover.Client) error { return t.Discard(c.context(destroyWithin), d, end) })
}

// chooseEnd returns the last few records of a log, or LSNs behind them, or both. The range is empty
// if they are gone already.
func (c *client) chooseEnd(l *simLog, tail protocol.LSN) protocol.Lost {
	from := tail + 1 - min(tail, protocol.LSN(c.rng.IntN(6)))
	trimBefore, lost := c.world.onRecord(l.id)
	if len(lost) > 0 {
		from = max(from, lost[len(lost)-1].To+1)
	}
	return protocol.Lost{From: max(from, trimBefore), To: tail + pick[protocol.LSN](c.rng, 0, 2, 1000, 1000)}
}

// checkNoLossPassed verifies that a writer which goes on in a new epoch has not outlived a loss. It
// would report records as committed that lie in the lost range (H24).
func (a *writerActor) checkNoLossPassed(epoch protocol.Epoch) {
	for _, l := range a.world.check.log(a.log.id).lost {
		if a.writer.Epoch() < l.Epoch && l.Epoch < epoch {
			a.world.fail("P16", "log %s: %s goes on from epoch %d to %d, although epoch %d has lost LSNs [%d,%d]",
				a.log.name, a.name, a.writer.Epoch(), epoch, l.Epoch, l.From, l.To)
		}
	}
}
