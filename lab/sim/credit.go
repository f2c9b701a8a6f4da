package sim

import (
	"slices"

	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A flooded world checks CR1 and CR2. Dozens of clients append as fast as their credit allows,
// while packets are lost, clients die, and one node is slow, killed or cut off. The nodes steer
// their credit with the real protocol.Creditor. A client has one log, so it needs no turns.

const (
	// byteWeight is how many real bytes one simulated byte stands for. It makes a simulated batch
	// as large as a real one.
	byteWeight = 64
	// floodedFor is how long the crowd appends. One client stays for as long again.
	floodedFor = 4 * second
	// floodRecord is the size of a record, in simulated bytes.
	floodRecord = 500
)

var floodedWorld = &focus{name: "flooded", adjust: func(p *params) {
	r := derive(p.seed, "flood")
	p.flooded = true
	p.chaos = 2 * floodedFor
	p.logs = 12 + r.IntN(24)
	p.writers = 0
	p.readers = 0
	p.window = protocol.MostCredit / byteWeight / floodRecord
	p.segment = p.lstSegment
	p.maxRecord = floodRecord
	p.diskWrite = between(r, 20*millisecond, 40*millisecond)
	p.netLoss = pick(r, 0, 0.01, 0.05)
	p.netDup = pick(r, 0, 0.02)
	p.flushAge = 0
	p.segmentAge = 0
}}

// steerCredit runs at the end of a batch, while the inbox holds the rest of the queue.
func (n *node) steerCredit() {
	w := n.world
	if !w.params.flooded || w.mutant.NoCredit {
		return
	}
	if len(n.inbox) > 0 {
		n.creditor.NoteWait(w.now - n.inbox[0].arrived)
	}
	if !n.creditor.NoteBatch(w.now, n.core.BatchBytes()*byteWeight) {
		return
	}
	queued := map[endpoint]int{}
	for _, p := range n.inbox {
		queued[p.from] += (len(p.bytes) - wire.HeaderBytes) * byteWeight
	}
	for _, bytes := range queued { // their order does not matter
		n.creditor.NoteQueued(bytes)
	}
	n.creditor.Steer(w.now)
}

func (a *writerActor) noteCredit(ack *protocol.Ack) {
	if a.credits == nil || ack.Kind != protocol.AckAppend || ack.Status != protocol.StatusOK {
		return
	}
	if ack.Credit != 0 || !a.world.mutant.KeepCredit {
		a.credits[ack.Incarnation] = int(ack.Credit)
	}
}

// flooder is a client of a flooded world.
type flooder struct {
	*writerActor
	budget int // in real bytes; it doubles with each round trip, like that of a real client
}

// startFlood starts the clients of a flooded world, and its fault.
func (w *world) startFlood() {
	var crowd []*flooder
	for i, l := range w.logs {
		w.newClient("writer", func(c *client) {
			f := &flooder{
				writerActor: &writerActor{client: c, log: l, credits: map[protocol.Incarnation]int{}},
				budget:      2 * protocol.LeastCredit,
			}
			if err := f.openLog(openOptions{timeout: commitWithin}); err != nil {
				w.fail("CR2", "log %s cannot be opened: %v", l.name, err)
				return
			}
			crowd = append(crowd, f)
			switch {
			case i == 0:
				f.flood(floodedFor)
				f.outlive()
			case i%5 == 0:
				f.flood(between(f.rng, second, floodedFor)) // it dies with records in flight
			default:
				f.flood(floodedFor)
				if !f.sync(commitWithin) {
					w.fail("CR2", "log %s has not drained within %s", l.name, ms(commitWithin))
				}
			}
		})
	}
	r := derive(w.params.seed, "flood's fault")
	w.after(between(r, second, 2*second), func() { w.hinder(w.nodes[0], r.IntN(3)) })
	w.after(floodedFor-millisecond, func() { w.checkInFlight(crowd) })
}

// hinder leaves all logs without one node for a while. The clients keep its last credit.
func (w *world) hinder(n *node, how int) {
	switch how {
	case 0:
		n.slow = w.now + 2*second
	case 1:
		n.kill()
		n.restartIn(second)
	default:
		w.net.unreachable[n.endpoint] = w.now + second
	}
}

// checkInFlight requires that the crowd keeps about as much in flight as a queue should hold.
func (w *world) checkInFlight(crowd []*flooder) {
	inFlight := 0
	for _, f := range crowd {
		if w.net.hosts[f.endpoint] != nil {
			inFlight += f.writer.UncommittedBytes() * byteWeight
		}
	}
	if most := 3 * max(protocol.ShortQueue, len(crowd)*protocol.TurnBytes); inFlight > most {
		w.fail("CR1", "%d clients have %d bytes in flight, want at most %d", len(crowd), inFlight, most)
	}
}

// limit returns how many real bytes the log may have in flight: as many as a write quorum allows.
// With a quorum of two in three, that is the middle one of their credits.
func (f *flooder) limit() int {
	var allowed [3]int
	for i, m := range f.writer.Ensemble() {
		allowed[i] = f.budget
		if credit := f.credits[m.Incarnation]; credit != 0 {
			allowed[i] = min(f.budget, credit)
		}
	}
	slices.Sort(allowed[:])
	return allowed[1]
}

// flood appends as much as it may until the given time, and checks that the log keeps committing.
func (f *flooder) flood(until protocol.Time) {
	w := f.world
	committed := f.writer.Committed()
	since := w.now
	for w.now < until && w.failure == nil {
		for f.writer.UncommittedBytes()*byteWeight < f.limit() {
			data := makePayload(f.rng.Uint64(), 0, 1, floodRecord)
			lsn, err := f.writer.Append(w.now, data)
			if err != nil {
				break
			}
			f.assigned(lsn, data)
		}
		if f.limit() < f.budget {
			w.counters.add(&w.counters.CreditLimits)
		}
		f.pump(w.now + 10*millisecond)
		if now := f.writer.Committed(); now > committed {
			f.budget = min(f.budget+int(now-committed)*floodRecord*byteWeight, protocol.MostCredit)
			committed = now
			since = w.now
		}
		if w.now-since > floodedFor/2 {
			w.fail("CR2", "log %s has committed nothing after LSN %d for %s", f.log.name, committed, ms(w.now-since))
		}
	}
}

// outlive appends slowly after the crowd has gone, and checks that no limit stays behind.
func (f *flooder) outlive() {
	w := f.world
	for w.now < w.params.chaos-100*millisecond {
		f.appendOne()
		f.pump(w.now + 20*millisecond)
	}
	if limit := f.limit(); limit < f.budget {
		w.fail("CR2", "the crowd has been gone for %s, and the credit stays at %d bytes", ms(floodedFor), limit)
	}
}
