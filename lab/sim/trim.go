package sim

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/archive/collect"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
	"github.com/btrlog/btrlog/lst"
)

// This file covers trims, retention, log deletion, and garbage collection of the archive (A4, A5).

// A run has far fewer rounds of garbage collection than a real node has in a day, so these
// intervals are short.
const (
	thoroughRounds = 5
	orphanRounds   = 8
	// collectWithin is how long trimmed or deleted records may stay in a healed world's archive.
	collectWithin = 60 * second
)

// trimmer keeps advancing a log's trim point. Each trim changes the metadata, possibly during an
// open (X4). A trim of unarchived records also lets nodes drop records that no object will ever
// contain.
func (w *world) trimmer(l *simLog) {
	w.newClient("trimmer", func(c *client) {
		for !l.deleted {
			c.proc.sleep(between(c.rng, 50*millisecond, 500*millisecond))
			before := w.archivedThrough(l) + 1
			if w.params.trimAll && c.rng.IntN(2) == 0 {
				before = max(before, w.check.log(l.id).acked+1)
			}
			if c.rng.IntN(2) == 0 {
				before -= protocol.LSN(c.rng.Int64N(int64(min(before, 20))))
			} else {
				before = protocol.LSN(1 + c.rng.Int64N(int64(before)))
			}
			w.check.trimming(l.id, before)
			rec, err := c.catalog.Trim(c.context(3*second), l.name, l.id, before)
			if errors.Is(err, meta.ErrHeld) {
				w.counters.add(&w.counters.TrimsHeld)
			}
			if err == nil {
				w.counters.add(&w.counters.Trims)
				w.tracef("%s: log %s trimmed before %d", c.name, l.name, rec.Record.TrimBefore)
			}
		}
	})
}

// deleter deletes a log once, as a client does, and creates a new log with the same name.
func (w *world) deleter(l *simLog) {
	w.newClient("deleter", func(c *client) {
		c.proc.sleep(between(c.rng, w.params.chaos/4, w.params.chaos))
		for !w.healed {
			if c.delete(l) {
				break
			}
			c.proc.sleep(between(c.rng, 10*millisecond, 500*millisecond))
		}
		unknown := false // an earlier attempt may have created the log, under a different ID
		for !w.healed {
			rec, err := c.catalog.Create(c.context(3*second), l.name, w.logOptions())
			if errors.Is(err, meta.ErrExists) {
				if rec, err = c.catalog.Load(c.context(3*second), l.name); err == nil &&
					(!unknown || rec.Record.ID == l.id) {
					w.fail("A5", "log %s (%s) is deleted, and its name is taken by log %s, which nobody made",
						l.name, l.id, rec.Record.ID)
				}
			}
			unknown = unknown || errors.Is(err, meta.ErrUnknown)
			if err == nil {
				w.counters.add(&w.counters.LogsDeleted)
				w.startClients(w.addLog(rec.Record.ID, l.name))
				return
			}
			c.proc.sleep(between(c.rng, 10*millisecond, 500*millisecond))
		}
	})
}

// delete reports whether it has deleted the log.
func (c *client) delete(l *simLog) bool {
	err := c.pursue(&intent{log: l, deletes: true}, func(t *takeover.Client) error {
		d := meta.Destruction{Name: l.name, ID: l.id}
		return t.Delete(c.context(destroyWithin), takeover.Deletion{Destruction: d})
	})
	// If the log is not found, an earlier attempt with an unknown outcome has deleted it.
	if err != nil && !errors.Is(err, meta.ErrNotFound) {
		return false
	}
	c.noteDeleted(l)
	return true
}

func (c *client) noteDeleted(l *simLog) {
	if !l.deleted {
		c.world.tracef("%s: log %s (%s) is deleted", c.name, l.name, l.id)
		l.deleted = true
		c.world.check.deleted(l.id)
	}
}

// collect runs a node's garbage collection until the process ends.
func (n *node) collect(p *proc, life int) {
	w := n.world
	booted := w.now
	elapsed := func() time.Duration { return time.Duration(w.now - booted) }
	cat := w.newCatalog()
	arch, err := archive.New(w.store, archive.Options{Root: "sim", Sleep: sleepSeam, Rand: n.rng.Float64, Attempts: 4,
		Elapsed: elapsed, Settled: w.params.settled(), Rules: w.mutant.Archive})
	if err != nil {
		panic(err)
	}
	col := collect.New(collect.Config{Incarnation: n.inc, Catalog: cat, Archive: arch,
		Elapsed: elapsed, Notes: meta.NewNotes(w.store, "sim", n.id),
		Bound: func(context.Context) (context.Context, context.CancelFunc) {
			return p.context(w.now + 20*second), func() {}
		},
		Forget:   func(l collect.Known) { n.enqueue(func() { n.forget(l) }) },
		Deleted:  func(l collect.Known) { n.enqueue(func() { n.core.Deleted(l.ID) }) },
		Leave:    n.leave,
		FlushAge: func(l collect.Known, ms uint32) { n.enqueue(func() { n.core.SetFlushAge(l.ID, ms) }) },
		Failed:   func(id protocol.LogID, err error) { w.tracef("%s: log %s is not collected: %v", n.id, id, err) },
		Settled:  w.params.settled(),
		Thorough: thoroughRounds, Orphans: orphanRounds, Rules: w.mutant.Collect,
	})
	var was collect.Counts
	for round := uint64(w.now / w.params.collectEvery); n.life == life; {
		p.wait(max(protocol.Time(round+1)*w.params.collectEvery, w.now+1))
		round = max(round+1, uint64(w.now/w.params.collectEvery))
		if w.now < n.noStore || n.life != life {
			continue
		}
		var known []collect.Known
		for _, l := range n.core.Logs() {
			known = append(known, collect.Known{
				ID:         l.Log,
				Name:       l.Settings.Name,
				Peers:      l.Settings.Peers,
				Promised:   l.Promised,
				Activated:  l.Activated,
				Left:       l.Left,
				Archived:   l.ArchivedThrough,
				FlushAgeMS: l.Settings.FlushAgeMS,
				Deleted:    l.Deleted,
				Blank:      l.Activated == 0 && l.Highest == 0 && !l.Deleted,
			})
		}
		if err := col.Round(p.context(w.now+60*second), round, known); err != nil {
			w.tracef("%s: round %d of collection ended early: %v", n.id, round, err)
		}
		if w.params.packs > 0 && !w.params.calm { // a merge uploads records again, which calm worlds forbid
			n.merged(col.MergePacks(p.context(w.now + 60*second)))
		}
		now := col.Counts()
		w.counters.Expired += int(now.Expired - was.Expired)
		w.counters.Collected += int(now.Deleted - was.Deleted)
		was = now
	}
}

// The checks of A4 and A5 see every write at the moment the store applies it. A record may leave
// the archive only if it is trimmed or its log is deleted. The trim point may advance only as far
// as a client or the retention policy requires.

const archPrefix, logPrefix = "sim/arch/", "sim/logs/"

// stored is called after every write that was applied.
func (w *world) stored(key string, created bool) {
	if !created && strings.HasPrefix(key, packPrefix) {
		w.replaced(key)
		return
	}
	if created && (strings.HasPrefix(key, archPrefix) || strings.HasPrefix(key, packPrefix)) {
		w.broughtBack(key)
		w.created(key)
	}
	name, ok := strings.CutPrefix(key, logPrefix)
	if !ok {
		return
	}
	rec, err := w.newBareCatalog().Load(context.Background(), strings.TrimSuffix(name, ".json"))
	w.checkHolds(strings.TrimSuffix(name, ".json"), &rec.Record)
	if err != nil {
		return // a tombstone
	}
	r := &rec.Record
	h := w.check.log(r.ID)
	h.recorded(r.Epoch, r.LostRanges())
	if r.TrimBefore <= max(h.trimAsked, h.expired, 1) {
		return
	}
	if why := w.mayExpire(r, max(h.trimAsked, h.expired, 1)); why != "" {
		w.fail("A5", "log %s is trimmed before LSN %d by its retention (%d bytes, %v): %s",
			r.Name, r.TrimBefore, r.Options.Retention.Bytes, r.Options.Retention.Age, why)
	}
	h.expired = r.TrimBefore
}

// mayExpire checks that retention may advance the trim point from its old value, "before", to
// r.TrimBefore. It returns the reason why not, or "" if the advance is allowed. It skips the size
// limit in worlds with packs. It measures ages in true time, not by the store's clock.
func (w *world) mayExpire(r *meta.LogRecord, before protocol.LSN) string {
	keep := r.Options.Retention
	if keep == (meta.Retention{}) {
		return "the log has no retention policy"
	}
	kept := int64(0)
	var proof []protocol.ArchivedObject
	for o, err := range w.objects(r.ID) {
		if err != nil {
			return err.Error()
		}
		k := o.key
		if k.Kind != archive.Committed {
			continue
		}
		if k.Last >= r.TrimBefore {
			kept += o.size
		}
		proof = append(proof, protocol.ArchivedObject{First: k.First, Last: k.Last, CLSN: k.Last})
	}
	if w.params.packs > 0 {
		all, err := w.newArchive(true, w.ids).ListObjects(context.Background(), r.ID, before-1)
		if err != nil {
			return err.Error()
		}
		kept, proof = keep.Bytes, all
	}
	if keep.Age > 0 {
		proof = w.archivedFor(r.ID, protocol.Time(keep.Age))
	}
	if proven := provenThrough(before-1, proof, w.check.log(r.ID).lost); proven < r.TrimBefore-1 {
		return fmt.Sprintf("only records up to LSN %d have been archived long enough", proven)
	}
	if keep.Bytes > 0 && kept < keep.Bytes {
		return fmt.Sprintf("%d bytes are kept", kept)
	}
	return ""
}

// removed is called after every delete that was applied.
func (w *world) removed(key string) {
	if strings.HasPrefix(key, packPrefix) {
		w.packRemoved(key)
	}
	if !strings.HasPrefix(key, archPrefix) {
		return
	}
	k, err := w.newArchive(true, w.ids).ParseKey(key)
	if err != nil {
		w.fail("A4", "unrecognized object %s was deleted: %v", key, err)
		return
	}
	w.deletedObjects[key] = true
	for _, c := range w.copies.of[k.Log] {
		c.gone = c.gone || c.object == key
	}
	rec, err := w.newBareCatalog().LoadByID(context.Background(), k.Log)
	switch {
	case errors.Is(err, meta.ErrDeleted):
	case err != nil:
		w.fail("A4", "object %s is deleted, and its log is %v", key, err)
	case !w.storedElsewhere(k.Log, max(k.First, rec.Record.TrimBefore), k.Last, key):
		w.fail("A4", "object %s is deleted, its log is trimmed before LSN %d, and nothing else has the rest",
			key, rec.Record.TrimBefore)
	case w.params.listedCovers && !w.healed && !w.listedElsewhere(k.Log, max(k.First, rec.Record.TrimBefore), k.Last):
		w.fail("A4", "object %s is deleted, and listings may not show another copy of its records yet", key)
	}
}

// broughtBack counts deleted objects that a delayed PUT creates again.
func (w *world) broughtBack(key string) {
	if w.deletedObjects[key] {
		w.counters.add(&w.counters.BroughtBack)
		w.tracef("object %s is there again", key)
	}
}

// uncollected describes an object that is trimmed or belongs to a deleted log but is still in the
// archive. It returns "" if there is none.
func (w *world) uncollected() string {
	for _, l := range w.logs {
		below := protocol.MaxLSN + 1
		if !l.deleted {
			rec, err := w.newBareCatalog().Load(context.Background(), l.name)
			if err != nil {
				return err.Error()
			}
			below = rec.Record.TrimBefore
		}
		for o, err := range w.objects(l.id) {
			if err != nil {
				return err.Error()
			}
			if o.key.Last < below {
				return fmt.Sprintf("log %s (%s): LSNs [%d,%d] are archived, and below the trim point %d",
					l.name, l.id, o.key.First, o.key.Last, below)
			}
		}
	}
	return ""
}

// leave passes an installed epoch to the shard, so that it can drop a log that has moved (P17).
// One call in four is delayed, so the log may have moved back to this node by then.
func (n *node) leave(_ collect.Known, installed *protocol.Activate) {
	w, life, delay := n.world, n.life, protocol.Time(0)
	if w.leaveRand.IntN(4) == 0 {
		delay = between(w.leaveRand, millisecond, 2*second)
	}
	w.after(delay, func() {
		if n.life != life {
			return
		}
		n.enqueue(func() {
			if n.core.Leave(installed) {
				w.counters.add(&w.counters.LogsLeft)
				w.tracef("%s leaves log %s at epoch %d", n.id, installed.Settings.Name, installed.Epoch)
			}
		})
	})
}

// notLeft describes a node outside the log's ensemble that still holds the log, or returns "".
func (w *world) notLeft(l *simLog, e protocol.Ensemble) (why string) {
	var shards []*node
	for _, n := range w.nodes {
		shards = append(shards, n.shards()...)
	}
	for _, n := range shards {
		if n.core == nil || e.Index(n.inc) >= 0 {
			continue
		}
		if st, ok := n.core.Log(l.id); ok && !st.Left {
			return fmt.Sprintf("moved away from %s, which still holds it at epoch %d", n.id, st.Promised)
		}
		n.core.View().Streams(binary.BigEndian.AppendUint64(nil, uint64(l.id)), func(id lst.StreamID) bool {
			why = fmt.Sprintf("moved away from %s, whose store still has stream %v", n.id, id)
			return false
		})
	}
	return why
}
