package sim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/archive/collect"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// This file tracks which records the archive really has, and since when, so that the checks of A4
// and A5 depend on neither listings nor clocks. It also injects the archive's faults: damaged
// copies, clock jumps, and an operator who runs 'archive gc' while the nodes work.

// archivedCopy is a range of committed records in an object. The object may since have been
// deleted.
type archivedCopy struct {
	first, last protocol.LSN
	object      string
	at          protocol.Time // when it was created
	gone, bad   bool
}

// copies holds everything that was ever archived.
type copies struct {
	of   map[protocol.LogID][]*archivedCopy
	born map[string]time.Time
	rot  bool // some copy is damaged
}

// created registers an object of the archive at the moment of its creation.
func (w *world) created(key string) {
	c := &w.copies
	add := func(log protocol.LogID, first, last protocol.LSN) {
		c.of[log] = append(c.of[log], &archivedCopy{first: first, last: last, object: key, at: w.now})
	}
	c.born[key] = w.wall()
	arch := w.newArchive(true, w.ids)
	if k, err := arch.ParseKey(key); err == nil && k.Kind == archive.Committed {
		add(k.Log, k.First, k.Last)
	}
	if !strings.HasPrefix(key, packPrefix) {
		return
	}
	members, err := arch.Directory(context.Background(), key)
	if err != nil {
		w.fail("archive", "reading pack %s: %v", key, err)
		return
	}
	var logs []protocol.LogID
	for _, k := range members {
		logs = append(logs, k.Log)
		add(k.Log, k.First, k.Last)
	}
	w.rot(arch, slices.Compact(logs), key)
}

// rot may damage one of the logs in a pack that has just been written.
func (w *world) rot(arch *archive.Archive, logs []protocol.LogID, key string) {
	rot := w.params.rot
	if !strings.HasPrefix(key, packPrefix+"00") {
		rot *= 2 // merged packs matter more: others are deleted in their favour
	}
	if rot > 0 && !w.healed && w.damageRand.Float64() < rot {
		w.damageCopy(arch, logs[w.damageRand.IntN(len(logs))], key)
	}
	if w.copies.rot {
		for _, log := range logs {
			w.findDamage(arch, log, key)
		}
	}
}

// replaced notes that a node has written a damaged pack anew. The store may spoil that write too.
func (w *world) replaced(key string) {
	var logs []protocol.LogID
	for _, log := range slices.Sorted(maps.Keys(w.copies.of)) {
		has := false
		for _, c := range w.copies.of[log] {
			if c.object == key && !c.gone {
				c.bad, has = false, true
			}
		}
		if has {
			logs = append(logs, log)
		}
	}
	if len(logs) > 0 {
		w.rot(w.newArchive(true, w.ids), logs, key)
	}
}

// settled returns the age that a pack must reach before it may be merged, or before other packs may
// be deleted because it holds their records.
func (p *params) settled() time.Duration {
	if p.storeStale == 0 {
		return 20 * time.Millisecond
	}
	return 2 * time.Duration(p.listLag)
}

// damageCopy damages a log's records in a new object, provided that they all have intact copies
// elsewhere.
func (w *world) damageCopy(arch *archive.Archive, log protocol.LogID, key string) {
	for _, c := range w.copies.of[log] {
		if c.object == key && !w.storedElsewhere(log, c.first, c.last, key) {
			return
		}
	}
	all, err := arch.Contents(context.Background(), log)
	if err != nil {
		w.fail("archive", "contents of log %s: %v", log, err)
		return
	}
	body, info, err := objstore.ReadAll(context.Background(), w.store.inner, key, 1<<30)
	if err != nil {
		w.fail("archive", "%s: %v", key, err)
		return
	}
	for _, s := range all.Stored {
		if s.Name == key {
			body[s.Offset+w.damageRand.Int64N(s.Size)] ^= 1 << w.damageRand.IntN(8)
		}
	}
	if _, err := w.store.inner.Put(context.Background(), key, body, info.Metadata, objstore.Always()); err != nil {
		w.fail("archive", "%s: %v", key, err)
	}
	w.copies.rot = true
	w.counters.add(&w.counters.Rotten)
	w.tracef("log %s is damaged in %s", log, key)
}

// findDamage marks the damaged copies of a log in an object. A merged pack inherits damage if the
// merge had no intact source.
func (w *world) findDamage(arch *archive.Archive, log protocol.LogID, key string) {
	all, err := arch.Contents(context.Background(), log)
	if err != nil {
		w.fail("archive", "contents of log %s: %v", log, err)
		return
	}
	// A merged pack may hold the same range twice, once damaged and once intact.
	marked := map[*archivedCopy]bool{}
	for i := range all.Stored {
		s := &all.Stored[i]
		if s.Name != key || arch.Verify(context.Background(), s) == nil {
			continue
		}
		for _, c := range w.copies.of[log] {
			if c.object == key && c.first == s.Key.First && c.last == s.Key.Last && !marked[c] {
				c.bad, marked[c] = true, true
				break
			}
		}
	}
}

// damagedCopy reports whether a copy was damaged on purpose, or merged from one that was.
func (w *world) damagedCopy(s *archive.Stored) bool {
	return slices.ContainsFunc(w.copies.of[s.Key.Log], func(c *archivedCopy) bool {
		return c.bad && c.object == s.Name && c.first == s.Key.First && c.last == s.Key.Last
	})
}

// storedElsewhere reports whether intact copies outside the given object cover a range.
func (w *world) storedElsewhere(log protocol.LogID, first, last protocol.LSN, but string) bool {
	var have []protocol.ArchivedObject
	for _, c := range w.copies.of[log] {
		if !c.gone && !c.bad && c.object != but {
			have = append(have, protocol.ArchivedObject{First: c.first, Last: c.last, CLSN: c.last})
		}
	}
	return first > last || provenThrough(first-1, have, nil) >= last
}

// listedElsewhere reports whether a range is covered by copies that are too old for any listing to
// omit them.
func (w *world) listedElsewhere(log protocol.LogID, first, last protocol.LSN) bool {
	var have []protocol.ArchivedObject
	for _, c := range w.copies.of[log] {
		if !c.gone && w.now-c.at > w.params.listLag {
			have = append(have, protocol.ArchivedObject{First: c.first, Last: c.last, CLSN: c.last})
		}
	}
	return provenThrough(first-1, have, nil) >= last
}

// packRemoved checks the deletion of a pack (A4). Each of its intact records that is still needed
// must have an intact copy elsewhere.
func (w *world) packRemoved(key string) {
	for _, id := range slices.Sorted(maps.Keys(w.copies.of)) {
		others := func(c *archivedCopy) bool { return c.gone || c.object != key }
		mine := slices.DeleteFunc(slices.Clone(w.copies.of[id]), others)
		if len(mine) == 0 {
			continue
		}
		rec, err := w.newBareCatalog().LoadByID(context.Background(), id)
		for _, c := range mine {
			c.gone = true
			from := max(c.first, rec.Record.TrimBefore)
			if !c.bad && !errors.Is(err, meta.ErrDeleted) && !w.storedElsewhere(id, from, c.last, key) {
				w.fail("A4", "pack %s is deleted, and nothing else has all of LSNs [%d,%d] of log %s",
					key, from, c.last, id)
			}
		}
	}
}

// archivedFor returns the ranges of a log that have been archived for at least the given duration,
// in true time.
func (w *world) archivedFor(log protocol.LogID, age protocol.Time) (old []protocol.ArchivedObject) {
	for _, c := range w.copies.of[log] {
		if w.now-c.at >= age {
			old = append(old, protocol.ArchivedObject{First: c.first, Last: c.last, CLSN: c.last})
		}
	}
	return old
}

// storeClock returns the store's time. In some worlds this clock jumps by as much as ten years.
func (w *world) storeClock() time.Time { return w.wall().Add(w.skew) }

// clocks makes the store's clock jump until the world heals. Monotonic clocks are not affected.
func (w *world) clocks() {
	r := derive(w.params.seed, "clocks")
	w.spawn("clocks", func(p *proc) {
		for !w.healed {
			p.sleep(between(r, 50*millisecond, 3*second))
			w.skew = 0
			if !w.healed && r.IntN(3) > 0 {
				w.skew = pick(r, time.Second, time.Minute, 24*time.Hour, 10*365*24*time.Hour)
				w.skew *= time.Duration(1 - 2*r.IntN(2))
			}
			w.counters.add(&w.counters.ClockJumps)
			w.tracef("the store's clock is off by %v", w.skew)
		}
	})
}

// operator runs 'archive gc --yes' from time to time. The command may stall for seconds at any
// point.
func (w *world) operator() {
	w.newClient("operator", func(c *client) {
		c.proc.stalls = w.params.storeStalls
		for !w.healed {
			c.proc.sleep(between(c.rng, 20*millisecond, 300*millisecond))
			arch, err := archive.New(w.store, archive.Options{Root: "sim", Sleep: sleepSeam, Rand: c.rng.Float64,
				Attempts: 4, Rules: w.mutant.Archive})
			if err != nil {
				panic(err)
			}
			// Like the real command, use the local clock and wait longer than listings can lag.
			old := w.wall().Add(-w.params.settled())
			if w.params.storeStale == 0 {
				old = w.wall().Add(time.Hour)
			}
			left := c.rng.IntN(40) // deletions until it gives up
			visit := func(g archive.Garbage) error {
				if left--; left < 0 {
					return errGivenUp
				}
				if c.rng.IntN(4) == 0 {
					c.proc.sleep(between(c.rng, 0, 3*second))
				}
				w.tracef("%s: gc deletes %s: %s", c.name, g.Key, g.Why)
				err := arch.Remove(c.context(20*second), g)
				if err == nil {
					w.counters.add(&w.counters.GarbageRemoved)
				}
				return err
			}
			_, err = collect.Garbage(c.context(20*second), c.catalog, arch, collect.Search{Old: old, Visit: visit})
			if err != nil && !errors.Is(err, errGivenUp) {
				w.tracef("%s: gc: %v", c.name, err)
			}
		}
	})
}

var errGivenUp = fmt.Errorf("the operator has given up")
