package sim

import (
	"errors"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A discard gives up the end of a healthy log. It opens the log twice as maintenance, and the write
// that records the loss makes its heir the log's user (P16). The simulated kind takes any end that
// it finds, and the gate often refuses it at the last moment. The nemesis kills it like a writer.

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

// discarding is what the second open of a discard records.
type discarding struct {
	lost    protocol.Lost
	heir    string
	refused bool
}

// errPassedToHeir ends the open that has recorded a discard.
var errPassedToHeir = errors.New("the loss is on record, and the heir has the next epoch")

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

// discard makes one attempt. Its opens trace and check their own errors.
func (c *client) discard(l *simLog) {
	w := c.world
	o := openOptions{maintenance: true, timeout: 4 * second}
	settled, err := c.open(l, o)
	if err != nil {
		return
	}

	d := &discarding{lost: c.chooseEnd(l, settled.res.Config.Tail), heir: c.catalog.Nonce()}
	d.refused = c.rng.IntN(2) == 0
	if d.lost.From > d.lost.To {
		return
	}
	o.from = settled.owner
	o.discarding = d
	o.survey = c.rng.IntN(4) == 0 // as in a rescue
	_, err = c.open(l, o)
	switch {
	case errors.Is(err, meta.ErrHeld):
		w.counters.add(&w.counters.DiscardsRefused)
	case lostTheRace(err):
		w.counters.add(&w.counters.DiscardsOvertaken)
	case errors.Is(err, errPassedToHeir):
		w.counters.add(&w.counters.Discards)
		heir := meta.Owner{ID: l.id, Epoch: settled.owner.Epoch + 2, Nonce: d.heir}
		_, _ = c.open(l, openOptions{from: heir, nonce: d.heir, timeout: o.timeout})
	}
}

// chooseEnd returns the last few records of a log, or LSNs behind them, or both. The range is empty
// if they are gone already.
func (c *client) chooseEnd(l *simLog, tail protocol.LSN) protocol.Lost {
	from := tail + 1 - min(tail, protocol.LSN(c.rng.IntN(6)))
	trimBefore, lost := c.world.onRecord(l.id)
	if len(lost) > 0 {
		from = max(from, lost[len(lost)-1].To+1)
	}
	return protocol.Lost{From: max(from, trimBefore), To: tail + pick[protocol.LSN](c.rng, 0, 0, 2, 1000)}
}

// addTo returns the lost ranges that the opener of a record should see. The receiver may be nil.
func (d *discarding) addTo(rec *meta.LogRecord) protocol.LostRanges {
	if d == nil {
		return rec.LostRanges()
	}
	d.lost.Epoch = rec.Epoch
	return append(rec.LostRanges(), d.lost)
}

// complete makes an install that of the discard. The receiver may be nil.
func (d *discarding) complete(in meta.Install, name string) meta.Install {
	if d == nil {
		return in
	}
	in.Heir = d.heir
	in.Loses = &meta.Destruction{Act: meta.Discard, Name: name, ID: in.Owner.ID}
	if d.refused {
		in.Loses.Reason = func(*meta.LogRecord) error { return &meta.Error{Op: "discard", Kind: meta.ErrHeld} }
	}
	return in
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
