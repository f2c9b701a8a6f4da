package sim

import "github.com/btrlog/btrlog/internal/protocol"

// A crowded world checks L4: while the object store works, no mix of logs keeps a node full. Its
// nodes have the smallest budget that a real node accepts, and no log has a flush age. Busy logs
// fill the disks with records of mixed sizes, which overtake each other. Quiet logs leave short
// tails, and abandoned logs leave records that never commit. The only faults are lost packets and
// one outage of the store.

const (
	// commitWithin is how long a log of a crowded world may wait for its next commit.
	commitWithin = 4 * second
	// crowdedFor is how long the writers of a crowded world append.
	crowdedFor = 5 * second
)

var crowdedWorld = &focus{name: "crowded", adjust: (*params).crowd}

// crowd turns a plain world into a crowded one.
func (p *params) crowd() {
	r := derive(p.seed, "crowd")
	p.crowded = true
	p.chaos = 60 * second // it ends sooner; see awaitRoom
	p.logs = 12 + r.IntN(12)
	p.writers = 0
	p.readers = 0
	p.budget = 3 * p.lstSegment
	p.reserve = 3 * p.lstSegment
	p.segment = p.lstSegment * 4 / 5
	p.maxRecord = int(p.lstSegment / 10)
	p.blockBytes = 1200
	p.flushAge = 0
	p.segmentAge = 0
	p.releaseIdle = 15 * second
	p.netJitter = between(r, millisecond, 8*millisecond)
	p.netLoss = pick(r, 0, 0.01, 0.05)
	p.storeDelay = scaled(between(r, 5*millisecond, 50*millisecond))
	p.packs = pick(r, 0, 0.5)
	p.packEvery = scaled(40 * second)
}

// startCrowd starts the writers of a crowded world, and its checks.
func (w *world) startCrowd() {
	r := derive(w.params.seed, "crowd's store")
	var back protocol.Time // when the store's outage ends
	if r.IntN(2) == 0 {
		w.after(between(r, second, 2*second), func() {
			back = w.now + second
			for _, n := range w.nodes {
				n.noStore = back
			}
		})
	}
	writing := len(w.logs)
	for i, l := range w.logs {
		w.newClient("writer", func(c *client) {
			a := &writerActor{client: c, log: l}
			switch err := a.openLog(openOptions{timeout: commitWithin}); {
			case err != nil:
				w.fail("L4", "log %s cannot be opened: %v", l.name, err)
			case i%6 == 5:
				a.rest(between(a.rng, 0, second))
				a.strand()
			default:
				a.jostle(i%2 == 0, &back)
			}
			writing--
			if writing == 0 {
				a.awaitRoom()
			}
		})
	}
}

// awaitRoom checks that all nodes have room again, once the last writer has committed everything.
func (a *writerActor) awaitRoom() {
	w := a.world
	end := w.now + commitWithin
	for _, n := range w.nodes {
		for n.core.Store().Room().FreeBytes <= 0 {
			a.pump(w.now + 50*millisecond)
			if w.now > end {
				w.fail("L4", "%s has no room, %s after the last commit: %s", n.id, ms(commitWithin),
					n.core.Store().Retention().Reason)
				return
			}
		}
		w.counters.CarriedBytes += int(n.core.Stats().CarriedBytes)
	}
	w.over = true
}

// jostle appends in bursts, or now and then, and checks that the log keeps committing.
func (a *writerActor) jostle(busy bool, storeBack *protocol.Time) {
	w := a.world
	committed := a.writer.Committed()
	since := w.now
	next := w.now
	for !a.ended() && (w.now < crowdedFor || committed != a.writer.Next()-1) {
		if w.now >= next && w.now < crowdedFor {
			records := 1
			next = w.now + between(a.rng, 0, 4*second)
			if busy {
				records = w.params.window
				next = w.now + between(a.rng, 0, 400*millisecond)
			}
			for range records {
				data := makePayload(a.rng.Uint64(), 0, 1, pick(a.rng, payloadHead, 1000, w.params.maxRecord))
				if lsn, err := a.writer.Append(w.now, data); err == nil {
					a.assigned(lsn, data)
				}
			}
		}
		a.pump(w.now + 20*millisecond)
		switch now := a.writer.Committed(); {
		case now > committed || now == a.writer.Next()-1:
			committed = now
			since = w.now
		case w.now-max(since, *storeBack) > commitWithin:
			w.fail("L4", "log %s has committed nothing after LSN %d for %s, although the store works",
				a.log.name, now, ms(w.now-since))
			return
		}
	}
}

// askForTail has the other nodes archive what they hold of a log.
func (n *node) askForTail(log protocol.LogID) {
	for _, o := range n.world.nodes {
		if o != n && o.state == nodeUp && !n.world.net.isBlocked(n.endpoint, o.endpoint) {
			o := o.of(log)
			o.enqueue(func() { o.plan.ArchiveTail(log, o.core.Machine().Highest(log)) })
		}
	}
}
