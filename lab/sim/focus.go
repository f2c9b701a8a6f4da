package sim

import (
	"context"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// A focus is a small world in which one rule matters often. Mutants that the general workload
// rarely exposes are hunted in one. A focus knows nothing of its mutant: it
// chooses faults within the failure model, so the correct system passes every seed of it.
type focus struct {
	name string
	// adjust changes the parameters of a plain world.
	adjust func(*params)
	// plot, if not nil, stages an order of events on the first log.
	plot func(*writerActor)
}

// draw returns the parameters of a seed in this focus. They start from a plain world: one log on
// three nodes, one busy writer, and no faults. They do not depend on the general worlds.
func (f *focus) draw(seed uint64) *params {
	r := derive(seed, "focus")
	p := &params{
		seed: seed, nodes: 3, n: 3, qw: 2, logs: 1, writers: 1, readers: 1, chaos: 5 * second, steady: true,
		netDelay: between(r, 50*1000, 200*1000), netJitter: between(r, 10*1000, 200*1000),
		diskWrite: between(r, 200*1000, millisecond), direct: r.IntN(2) == 0,
		lstSegment: 128 << 10, snapshotRecords: 200, storeDelay: between(r, millisecond, 3*millisecond),
		window: 16, segment: protocol.MinSegmentBytes, maxRecord: 400, blockBytes: 8000, flights: 4,
		flushAge: 100 * millisecond, segmentAge: 200 * millisecond, flushEvery: flushEvery,
		think: 20 * millisecond, life: 2 * second, faultEvery: 500 * millisecond,
		packEvery: 100 * millisecond, collectEvery: 100 * millisecond, releaseIdle: 400 * millisecond,
		entries: protocol.DefaultHistoryLimit,
	}
	f.adjust(p)
	p.overlap = p.overlap || p.handovers && p.direct && seed > plainSeeds
	return p
}

var (
	cutsAfterAcks = &focus{name: "cuts-after-acks", adjust: func(p *params) {
		p.diskWrite = 10 * millisecond
		p.life = 500 * millisecond
		p.faultEvery = 200 * millisecond
		p.faults = []weighted{{"powerAfterAck", 1}}
	}}
	cutsInOverlap = &focus{name: "cuts-in-overlap", adjust: func(p *params) {
		p.direct = true
		p.overlap = true
		p.logs = 3
		p.writers = 1
		p.readers = 0
		p.think = 4 * millisecond
		p.diskWrite = 10 * millisecond
		p.life = 500 * millisecond
		p.faultEvery = 100 * millisecond
		p.chaos = 8 * second
		p.faults = []weighted{{"powerAfterAck", 1}}
	}}
	cutsAfterPromises = &focus{name: "cuts-after-promises", adjust: func(p *params) {
		p.writers = 2
		p.storeDelay = 20 * millisecond
		p.chaos = 3 * second
		p.faults = []weighted{{"powerAfterPromise", 1}}
		p.faultEvery = 100 * millisecond
	}}
	cutsAfterUnlinks = &focus{name: "cuts-after-unlinks", adjust: func(p *params) {
		p.maxRecord = 16000
		p.think = 10 * millisecond
		p.readers = 0
		p.faults = []weighted{{"powerAfterUnlink", 1}}
		p.faultEvery = 100 * millisecond
	}}
	unlistedDisasters = &focus{name: "unlisted-disasters", adjust: func(p *params) {
		p.storeStale = 1
		p.listLag = 3 * second
		p.disasters = 2
		p.faults = []weighted{{"disaster", 1}}
		p.faultEvery = 1500 * millisecond
	}}
	zombieDisasters = &focus{name: "zombie-disasters", adjust: func(p *params) {
		p.nodes = 5
		p.disasters = 3
		p.steady = false
		p.faults = []weighted{{"disaster", 1}}
	}}
	lostFiles = &focus{name: "lost-files", adjust: func(p *params) {
		p.writers = 2
		p.life = 500 * millisecond
		p.flushEvery = forever
		p.chaos = 8 * second
		p.faults = []weighted{{"loseFile", 2}, {"isolate", 1}, {"cutOff", 1}}
		p.faultEvery = 200 * millisecond
	}}
	lostStores = &focus{name: "lost-stores", adjust: func(p *params) {
		lostFiles.adjust(p)
		p.logs = 2
		p.faults = []weighted{{"loseStore", 2}, {"isolate", 1}, {"cutOff", 1}}
	}}
	lossyMoves = &focus{name: "lossy-moves", adjust: func(p *params) {
		p.nodes = 5
		p.moveLoss = 0.1
		p.chaos = second
		p.blockBytes = 1200
		// So that the nodes, not the archive, have the records to move.
		p.flushAge = 0
		p.segmentAge = 0
	}}
	calmWorld      = &focus{name: "calm", adjust: (*params).calmDown}
	unlistedCovers = &focus{name: "unlisted-covers", adjust: func(p *params) {
		p.storeStale = 0.5
		p.listLag = second
		p.listedCovers = true
		p.netLoss = 0.1
		p.segmentAge = second
		p.storeDelay = 20 * millisecond
		p.steady = false
		p.chaos = 15 * second
		p.operators = 1
		p.faults = []weighted{{"isolate", 1}, {"noStore", 1}}
	}}
	contestedDeletions = &focus{name: "contested-deletions", adjust: func(p *params) {
		p.deletes = true
		p.logs = 3
		p.readers = 0
		p.chaos = 2 * second
	}}
	rottenPacks = &focus{name: "rotten-packs", adjust: func(p *params) {
		p.logs = 4
		p.readers = 0
		p.think = 100 * millisecond
		p.packs = 1
		p.rot = 0.5
		p.chaos = 10 * second
		p.operators = 1
	}}
	handoverWorld = &focus{name: "handovers", adjust: func(p *params) {
		r := derive(p.seed, "handovers")
		p.handovers = true
		p.logs = 2
		p.nodes = 3 + r.IntN(2)
		p.writers = 1 + r.IntN(2)
		p.steady = r.IntN(2) == 0
		p.deletes = r.IntN(4) == 0
		p.think = 10 * millisecond
		p.chaos = 3 * second
		p.netLoss = pick(r, 0, 0.05)
		p.packs = pick(r, 0, 0.5)
		p.maxRecord = pick(r, 400, 7000)
		if r.IntN(3) == 0 {
			p.budget = 6 * p.lstSegment
			p.reserve = 3 * p.lstSegment
		}
		if r.IntN(3) == 0 {
			p.drawMaintenance(r)
		}
		p.faults = []weighted{{"power", 1}, {"tear", 2}, {"restart", 1}, {"powerAll", 1}, {"isolate", 2},
			{"killOpener", 1}, {"wipe", 1}, {"damage", 1}, {"loseFile", 1}, {"scar", 1}, {"storeDown", 1}}
	}}
	missedEpochs = &focus{name: "missed-epochs", plot: (*writerActor).missEpochs, adjust: func(p *params) {
		p.writers = 0
		p.entries = 1
	}}
	voidedUploads = &focus{name: "voided-uploads", plot: (*writerActor).voidUploads, adjust: func(p *params) {
		p.writers = 0
		p.chaos = 10 * second
	}}
	staleFollowed = &focus{name: "stale-followed", plot: (*writerActor).announceToStale, adjust: func(p *params) {
		p.followers = true
		p.writers = 0
		p.readers = 0
	}}
	lateUploads = &focus{name: "late-uploads", plot: (*writerActor).uploadLate, adjust: func(p *params) {
		p.writers = 0
		p.readers = 0
	}}
)

// moment is a point in the protocol at which the nemesis can have the power fail.
type moment uint8

const (
	never        moment = iota
	afterAck            // a writer has just been told of a commit
	afterPromise        // an opener has its promises, and has not activated its epoch
	afterUnlink         // a node has just deleted a segment file
)

// reach cuts the power of all nodes if the nemesis waits for this moment. They restart at once, so
// that clients carry on as if nothing had happened.
func (w *world) reach(m moment) {
	if w.cutAt != m || w.healed {
		return
	}
	w.cutAt = never
	w.after(0, func() {
		w.powerCutOfAll()
		for _, n := range w.nodes {
			n.restartIn(millisecond)
		}
	})
}

// A plot stages an order of events that random faults rarely produce. It only opens, appends and
// injects faults; the readers and checkers of every other world judge the outcome. If a step does
// not succeed, the plot ends, and the run goes on to its audit.

// stage runs a plot on the first log.
func (w *world) stage(plot func(*writerActor)) {
	w.newClient("plotter", func(c *client) { plot(&writerActor{client: c, log: w.logs[0]}) })
}

// cutOff makes the given nodes, and no others, unreachable for the client.
func (c *client) cutOff(nodes ...*node) {
	for _, n := range c.world.nodes {
		delete(c.world.net.blocked, [2]endpoint{c.endpoint, n.endpoint})
	}
	for _, n := range nodes {
		c.world.net.block(c.endpoint, n.endpoint, c.world.now+forever)
	}
}

// takeOver opens the log without the given nodes.
func (a *writerActor) takeOver(without ...*node) bool {
	a.cutOff(without...)
	return !a.world.healed && a.openLog(openOptions{timeout: 2 * second}) == nil
}

// commitOne commits a record and gives the watermark time to spread.
func (a *writerActor) commitOne() bool {
	a.appendOne()
	ok := a.sync(second)
	a.pump(a.world.now + 50*millisecond)
	return ok
}

// strand appends a record that reaches only the first node.
func (a *writerActor) strand() {
	a.cutOff(a.world.nodes[1:]...)
	a.appendOne()
	a.pump(a.world.now + 10*millisecond)
}

// missEpochs leaves a void copy on a node, and keeps the node away until the history has dropped
// the entry that voids the copy (H8, H10). Readers then ask the node before and after it rejoins.
func (a *writerActor) missEpochs() {
	w := a.world
	away := w.nodes[0]
	if !a.takeOver() || !a.commitOne() {
		return
	}
	away.noStore = w.params.chaos // or it would learn from the archive what it has missed
	a.strand()
	if !a.takeOver(away) || !a.commitOne() || !a.close() {
		return
	}
	a.pump(w.now + 1500*millisecond) // the other nodes archive and drop their copies
	if !a.takeOver(away) {
		return
	}
	w.mergeReader(a.log)
	w.nearReader(a.log, away, w.params.chaos)
	a.rest(500 * millisecond)
	away.noStore = 0 // a node reads the metadata before it promises
	if a.takeOver(w.nodes[1]) {
		away.noStore = w.params.chaos
		a.pump(w.params.chaos)
	}
}

// voidUploads keeps leaving a record on one node, and has the next epoch commit another at its LSN
// at about the time when the node archives that segment (H11).
func (a *writerActor) voidUploads() {
	w := a.world
	for ok := a.takeOver(); ok && a.commitOne(); {
		a.strand()
		a.rest(between(a.rng, 0, 4*flushGrace))
		ok = a.takeOver(w.nodes[0])
		a.cutOff()
	}
}

// uploadLate has the store apply a delayed duplicate of an upload after the object was trimmed and
// collected (A4).
func (a *writerActor) uploadLate() {
	w := a.world
	ctx := context.Background()
	if !a.takeOver() || !a.commitOne() || !a.close() {
		return
	}
	a.pump(w.now + second)
	page, err := w.store.inner.List(ctx, archPrefix, "", 1)
	if err != nil || len(page.Objects) == 0 {
		return
	}
	key := page.Objects[0].Key
	body, info, err := objstore.ReadAll(ctx, w.store.inner, key, 1<<20)
	if err != nil {
		return
	}
	before := a.writer.Committed() + 1
	w.check.trimming(a.log.id, before)
	if _, err := a.catalog.Trim(a.context(second), a.log.name, a.log.id, before); err != nil {
		return
	}
	a.pump(w.now + 3*second)
	if _, err := w.store.puts.Put(ctx, key, body, info.Metadata, objstore.IfAbsent()); err != nil {
		w.tracef("the late upload of %s is refused: %v", key, err)
	}
}
