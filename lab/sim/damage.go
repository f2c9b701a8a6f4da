package sim

import (
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/lst/vfs"
)

// This file damages disks. A node that has lost data still starts, reports the loss, and restores
// the data from other nodes. The failure model applies to each record separately. A record survives
// if at most Qw − 1 of its disks are damaged or lost, and the log must then open without the owner
// accepting a loss.

// diskDamage describes the records of a log that a node may have lost to disk damage.
type diskDamage struct {
	any     bool // any of the node's latest writes may be lost
	records []protocol.Range
}

func (damage diskDamage) bad() bool { return damage.any || len(damage.records) > 0 }

// hits reports whether the damage may affect lsn.
func (damage diskDamage) hits(lsn protocol.LSN) bool {
	return damage.any || slices.ContainsFunc(damage.records, func(r protocol.Range) bool {
		return r.From <= lsn && lsn <= r.To
	})
}

// damageOf returns the damage to a log at this node. It trusts a running node's own report, because
// other checks would catch a wrong one.
func (n *node) damageOf(log protocol.LogID) diskDamage {
	if !n.damaged {
		return diskDamage{}
	}
	if n.core == nil {
		return diskDamage{n.savedDamage[0].any || n.savedDamage[log].any, n.savedDamage[log].records}
	}
	st, ok := n.of(log).core.Log(log)
	return diskDamage{any: !ok && n.core.Forgetful() || st.Unsure || st.Doubt != 0, records: st.Damaged}
}

// checkDamage verifies that a starting node reports damage only if its disk was really damaged.
func (n *node) checkDamage(report *lst.RecoveryReport) {
	w := n.world
	for _, l := range report.Losses {
		w.tracef("%s: %s", n.id, l)
	}
	for _, l := range n.core.Logs() {
		if len(l.Damaged) == 0 && l.Doubt == 0 && !l.Unsure {
			continue
		}
		w.counters.add(&w.counters.DamagedSeen)
		w.tracef("%s: log %s damaged %v, in doubt from %d, unsure %v", n.id, l.Log, l.Damaged, l.Doubt, l.Unsure)
		if !n.damaged {
			w.fail("recovery", "%s calls %v of log %s damaged, and everything from %d, but nothing damaged its disk",
				n.id, l.Damaged, l.Log, l.Doubt)
		}
	}
}

// saveDamage remembers a node's damage before the node stops.
func (n *node) saveDamage() {
	if !n.damaged || n.core == nil {
		return
	}
	all := map[protocol.LogID]diskDamage{0: {any: n.core.Forgetful()}}
	for _, l := range n.world.logs {
		damage := n.damageOf(l.id)
		all[l.id] = diskDamage{damage.any, slices.Clone(damage.records)}
	}
	if n.core.Forgetful() {
		all[0] = diskDamage{} // each log has its own entry
	}
	n.savedDamage = all
}

// addDamage notes new damage at a node that is down.
func (n *node) addDamage(log protocol.LogID, damage diskDamage) {
	n.damaged = true
	if n.savedDamage == nil {
		n.savedDamage = map[protocol.LogID]diskDamage{}
	}
	old := n.savedDamage[log]
	n.savedDamage[log] = diskDamage{old.any || damage.any, append(slices.Clone(old.records), damage.records...)}
}

// mayLose reports whether the failure model allows the loss of n's disk now. In each ensemble, at
// most Qw − 1 disks may be gone or damaged at once (S6). This applies both to recorded ensembles
// and to those that an open is about to record.
func (w *world) mayLose(n *node) bool {
	return w.survives(n, 0, diskDamage.bad)
}

// mayHit is mayLose for one record.
func (w *world) mayHit(n *node, log protocol.LogID, lsn protocol.LSN) bool {
	return w.survives(n, log, func(damage diskDamage) bool { return damage.hits(lsn) })
}

// survives reports whether the logs would survive additional damage at n. If the "only" argument is
// not zero, it considers just that log. The "counts" callback selects the relevant damage at other
// nodes.
func (w *world) survives(n *node, only protocol.LogID, counts func(diskDamage) bool) bool {
	ok := func(e protocol.Ensemble, qw int, logs ...*simLog) bool {
		gone, hit := 0, false
		for _, m := range e {
			o := w.byID[m.Node]
			switch {
			case o.inc != m.Incarnation:
				gone++
			case o == n: // counted below
				hit = true
			case slices.ContainsFunc(logs, func(l *simLog) bool { return counts(o.damageOf(l.id)) }):
				gone++
			}
		}
		return !hit || gone+1 <= qw-1
	}
	for _, l := range w.logs {
		if l.deleted || only != 0 && l.id != only {
			continue
		}
		e, _, err := w.recorded(l)
		if err != nil || !ok(e, w.quorum(l), l) {
			return false
		}
	}
	for _, c := range w.actors {
		if e := w.targets[c]; e != nil && !ok(e, c.targetQw, w.logs...) {
			return false
		}
	}
	return true
}

// recordPlace is the position of a record on a disk.
type recordPlace struct {
	lst.Location
	log protocol.LogID
	lsn protocol.LSN
}

// recordPlaces lists the records of a node that may be damaged. The last writes are left to
// flipLastWrite.
func (w *world) recordPlaces(n *node) (places []recordPlace) {
	if w.faultRand.IntN(2) == 0 {
		// If the store writes a snapshot after the record, the next startup does not read the
		// record. Without a snapshot, the startup does read it.
		if !n.land(0) {
			return nil
		}
		if err := n.core.Store().Snapshot(); err != nil {
			n.died(err)
			return nil
		}
		st := n.core.Store().Stats()
		n.lastWrite = lst.Location{Segment: st.Active, Offset: st.ActiveOffset}
	}
	v := n.core.View()
	young := w.faultRand.IntN(2) == 0 // limit the choice to the tails, which an open reads
	v.Streams(nil, func(id lst.StreamID) bool {
		log := protocol.LogID(binary.BigEndian.Uint64(id[:8]))
		for _, e := range v.Extents(id, nil) {
			if young && e.To > 3 {
				e.From = max(e.From, e.To-3)
			}
			for x := e.From; x < e.To; x++ {
				at, err := v.Locate(id, x)
				if err == nil && at.Length > payloadHead &&
					(at.Segment < n.lastWrite.Segment ||
						at.Segment == n.lastWrite.Segment && at.Offset+int64(at.Length) <= n.lastWrite.Offset) {
					places = append(places, recordPlace{at, log, protocol.LSN(x)})
				}
			}
		}
		return true
	})
	return places
}

// damage changes one byte of a stored record and restarts the node.
func (w *world) damage(n *node) {
	places := w.recordPlaces(n)
	if len(places) == 0 {
		return
	}
	w.flip(n, places[w.faultRand.IntN(len(places))])
	if w.faultRand.IntN(2) == 0 {
		// Also make another node unreachable: then the damaged copy may be the one that matters.
		o, length := w.nodes[w.faultRand.IntN(len(w.nodes))], between(w.faultRand, second, 4*second)
		for _, c := range w.actors {
			w.net.block(c.endpoint, o.endpoint, w.now+length)
			w.net.block(o.endpoint, c.endpoint, w.now+length)
		}
	}
	n.restartIn(between(w.faultRand, millisecond, 500*millisecond))
}

func (w *world) flip(n *node, at recordPlace) {
	if n.state == nodeUp {
		n.kill()
	}
	file := segmentFile(at.Segment)
	b, err := n.disk.ReadFile(file)
	if err != nil || int64(len(b)) < at.Offset+int64(at.Length) {
		return // the file was already lost
	}
	b[at.Offset+int64(w.faultRand.IntN(at.Length))] ^= byte(1 + w.faultRand.IntN(255))
	n.disk.WriteFile(file, b)
	n.addDamage(at.log, diskDamage{records: []protocol.Range{{From: at.lsn, To: at.lsn}}})
	w.counters.add(&w.counters.Damages)
	w.tracef("%s: %s damaged at %d, LSN %d of log %v", n.id, file, at.Offset, at.lsn, at.log)
}

// flips damages records on several disks at once. Each record stays within the failure model.
func (w *world) flips() {
	hit := 0
	for _, i := range w.faultRand.Perm(len(w.nodes)) {
		n := w.nodes[i]
		if n.state != nodeUp {
			continue
		}
		places := w.recordPlaces(n)
		for range min(3, len(places)) {
			if at := places[w.faultRand.IntN(len(places))]; w.mayHit(n, at.log, at.lsn) {
				w.flip(n, at)
				hit++
			}
		}
		if n.state == nodeDown {
			n.restartIn(between(w.faultRand, millisecond, 500*millisecond))
		}
	}
	if hit > 1 {
		w.counters.add(&w.counters.DamagesAtOnce)
	}
}

// loseFile removes or empties a node's newest segment file.
func (w *world) loseFile(n *node) {
	st := n.core.Store().Stats()
	n.kill()
	file := segmentFile(st.Active)
	if w.faultRand.IntN(2) == 0 {
		n.disk.WriteFile(file, nil)
	} else if err := n.disk.Mem.Remove(file); errors.Is(err, vfs.ErrCrashed) {
		n.restartIn(millisecond) // power failed during the write in flight
		return
	} else if err != nil {
		panic(err)
	}
	n.addDamage(0, diskDamage{any: true})
	w.counters.add(&w.counters.FilesLost)
	w.tracef("%s: %s is lost", n.id, file)
	n.restartIn(between(w.faultRand, millisecond, 500*millisecond))
}

// loseStore takes a shard's disk from a node that keeps its incarnation, as one with several disks
// does. The shard goes on with an empty disk, or with the one that it lost before.
func (w *world) loseStore(n *node) {
	n.kill()
	next := n.lostStore
	if next == nil || w.faultRand.IntN(2) == 0 {
		next = vfs.NewMem(vfs.MemOptions{Seed: n.rng.Uint64()})
	}
	n.lostStore, n.lastWrite = n.disk.Clone(), lst.Location{}
	n.disk = &disk{Mem: next, lie: n.disk.lie, early: n.disk.early}
	n.addDamage(0, diskDamage{any: true})
	w.counters.add(&w.counters.FilesLost)
	w.tracef("%s: its store is lost", n.id)
	n.restartIn(between(w.faultRand, millisecond, 500*millisecond))
}

// scar overwrites a synced part of a segment file with garbage.
func (w *world) scar(n *node) {
	n.kill()
	file, end := segmentFile(n.lastWrite.Segment), n.lastWrite.Offset
	b, err := n.disk.ReadFile(file)
	end = min(end, int64(len(b)))
	if err != nil || end <= 8192 {
		n.restartIn(between(w.faultRand, millisecond, 500*millisecond))
		return // the store is too short
	}
	size := int64(512 << w.faultRand.IntN(3))
	from := 4096 + w.faultRand.Int64N(end-4096-size+1)
	for i := from; i < from+size; i++ {
		b[i] = byte(w.faultRand.Uint32())
	}
	n.disk.WriteFile(file, b)
	n.addDamage(0, diskDamage{any: true})
	w.counters.add(&w.counters.Scars)
	w.tracef("%s: %s has garbage from %d to %d", n.id, file, from, from+size)
	n.restartIn(between(w.faultRand, millisecond, 500*millisecond))
}

func segmentFile(number uint32) string {
	return filepath.Join(shardDir, fmt.Sprintf("%08x.lst", number))
}

// repair makes the requests that restore a node's damaged logs, as the workers of a real node do.
func (n *node) repair(p *proc) {
	cat := n.world.newCatalog()
	for n.core.Forgetful() {
		err := cat.EachRecorded(p.context(n.world.now+30*second), func(log protocol.LogID, r protocol.Recorded) {
			n.recorded(log, r)
		})
		if err == nil {
			break
		}
		p.sleep(second)
	}
	for {
		if len(n.wants) == 0 {
			p.wait(n.world.now + forever)
			continue
		}
		want := n.wants[0]
		n.wants = n.wants[1:]
		if !want.Record {
			n.ask(&want)
			continue
		}
		if r, err := cat.Recorded(p.context(n.world.now+3*second), want.Log); err == nil {
			n.recorded(want.Log, r)
		}
	}
}

// ask sends a read to another node. The reply is handled in step.
func (n *node) ask(want *protocol.Want) {
	for _, o := range n.world.nodes {
		if o.inc != want.Peer {
			continue
		}
		var w wire.Writer
		w.Reset(nil, wire.MaxFrameBytes, cluster, 0)
		if err := w.Message(&want.Read); err != nil {
			n.world.fail("wire", "%s cannot encode a read: %v", n.id, err)
			return
		}
		n.world.net.send(n.endpoint, o.endpoint, classRead, w.Finish())
	}
}
