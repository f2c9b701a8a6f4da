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
		p.diskWrite, p.life, p.faultEvery = 10*millisecond, 500*millisecond, 200*millisecond
		p.faults = []weighted{{"powerAfterAck", 1}}
	}}
	cutsInOverlap = &focus{name: "cuts-in-overlap", adjust: func(p *params) {
		p.direct, p.overlap, p.logs, p.writers, p.readers, p.think = true, true, 3, 1, 0, 4*millisecond
		p.diskWrite, p.life, p.faultEvery, p.chaos = 10*millisecond, 500*millisecond, 100*millisecond, 8*second
		p.faults = []weighted{{"powerAfterAck", 1}}
	}}
	cutsAfterPromises = &focus{name: "cuts-after-promises", adjust: func(p *params) {
		p.writers, p.storeDelay, p.chaos = 2, 20*millisecond, 3*second
		p.faults, p.faultEvery = []weighted{{"powerAfterPromise", 1}}, 100*millisecond
	}}
	cutsAfterUnlinks = &focus{name: "cuts-after-unlinks", adjust: func(p *params) {
		p.maxRecord, p.think, p.readers = 16000, 10*millisecond, 0
		p.faults, p.faultEvery = []weighted{{"powerAfterUnlink", 1}}, 100*millisecond
	}}
	unlistedDisasters = &focus{name: "unlisted-disasters", adjust: func(p *params) {
		p.storeStale, p.listLag, p.disasters = 1, 3*second, 2
		p.faults, p.faultEvery = []weighted{{"disaster", 1}}, 1500*millisecond
	}}
	zombieDisasters = &focus{name: "zombie-disasters", adjust: func(p *params) {
		p.nodes, p.disasters, p.steady = 5, 3, false
		p.faults = []weighted{{"disaster", 1}}
	}}
	lostFiles = &focus{name: "lost-files", adjust: func(p *params) {
		p.writers, p.life, p.flushEvery, p.chaos = 2, 500*millisecond, forever, 8*second
		p.faults = []weighted{{"loseFile", 2}, {"isolate", 1}, {"cutOff", 1}}
		p.faultEvery = 200 * millisecond
	}}
	lostStores = &focus{name: "lost-stores", adjust: func(p *params) {
		lostFiles.adjust(p)
		p.logs, p.faults = 2, []weighted{{"loseStore", 2}, {"isolate", 1}, {"cutOff", 1}}
	}}
	lossyMoves = &focus{name: "lossy-moves", adjust: func(p *params) {
		p.nodes, p.moveLoss, p.chaos, p.blockBytes = 5, 0.1, second, 1200
		p.flushAge, p.segmentAge = 0, 0 // so that the nodes, not the archive, have the records to move
	}}
	calmWorld      = &focus{name: "calm", adjust: (*params).calmDown}
	unlistedCovers = &focus{name: "unlisted-covers", adjust: func(p *params) {
		p.storeStale, p.listLag, p.listedCovers = 0.5, second, true
		p.netLoss, p.segmentAge, p.storeDelay = 0.1, second, 20*millisecond
		p.steady, p.chaos, p.operators = false, 15*second, 1
		p.faults = []weighted{{"isolate", 1}, {"noStore", 1}}
	}}
	contestedDeletions = &focus{name: "contested-deletions", adjust: func(p *params) {
		p.deletes, p.logs, p.readers, p.chaos = true, 3, 0, 2*second
	}}
	rottenPacks = &focus{name: "rotten-packs", adjust: func(p *params) {
		p.logs, p.readers, p.think = 4, 0, 100*millisecond
		p.packs, p.rot, p.operators = 1, 0.4, 1
	}}
	handoverWorld = &focus{name: "handovers", adjust: func(p *params) {
		r := derive(p.seed, "handovers")
		p.handovers, p.logs, p.nodes, p.writers = true, 2, 3+r.IntN(2), 1+r.IntN(2)
		p.steady, p.deletes, p.think, p.chaos = r.IntN(2) == 0, r.IntN(4) == 0, 10*millisecond, 3*second
		p.netLoss, p.packs, p.maxRecord = pick(r, 0, 0.05), pick(r, 0, 0.5), pick(r, 400, 7000)
		if r.IntN(3) == 0 {
			p.budget, p.reserve = 6*p.lstSegment, 3*p.lstSegment
		}
		if r.IntN(3) == 0 {
			p.drawMaintenance(r)
		}
		p.faults = []weighted{{"power", 1}, {"tear", 2}, {"restart", 1}, {"powerAll", 1}, {"isolate", 2},
			{"killOpener", 1}, {"wipe", 1}, {"damage", 1}, {"loseFile", 1}, {"scar", 1}, {"storeDown", 1}}
	}}
	missedEpochs = &focus{name: "missed-epochs", plot: (*writerActor).missEpochs, adjust: func(p *params) {
		p.writers, p.entries = 0, 1
	}}
	voidedUploads = &focus{name: "voided-uploads", plot: (*writerActor).voidUploads, adjust: func(p *params) {
		p.writers, p.chaos = 0, 10*second
	}}
	lateUploads = &focus{name: "late-uploads", plot: (*writerActor).uploadLate, adjust: func(p *params) {
		p.writers, p.readers = 0, 0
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
	w, ctx := a.world, context.Background()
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
