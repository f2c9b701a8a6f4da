package sim

import (
	"context"

	"github.com/btrlog/btrlog/objstore"
)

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
