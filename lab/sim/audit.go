package sim

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/objstore"
)

// audit checks that the healed world makes progress, and then reads every log back.
func (w *world) audit(failed func() bool) {
	left := 1
	for _, l := range w.logs {
		if _, err := w.newBareCatalog().LoadByID(context.Background(), l.id); errors.Is(err, meta.ErrDeleted) {
			l.deleted = true // even if the deleter never learned that it succeeded
		}
		if l.deleted {
			continue
		}
		left++
		w.newClient("auditor", func(c *client) {
			(&writerActor{client: c, log: l}).audit()
			left--
		})
	}
	w.newClient("janitor", func(c *client) {
		for end := w.now + collectWithin; ; c.proc.sleep(100 * millisecond) {
			why := w.uncollected()
			if why == "" {
				break
			}
			if w.now > end {
				w.fail("A4", "after %s: %s", ms(collectWithin), why)
				return
			}
		}
		left--
	})
	done := func() bool { return failed() || left == 0 }
	if !w.run(w.now+openWithin+syncWithin+2*archiveWithin+30*second, done) {
		w.fail("L1", "the audit does not end")
	}
}

// audit opens a log, appends to it, and waits until the whole log is archived. It compares the
// records on the nodes and in the archive with the acknowledged ones.
func (a *writerActor) audit() {
	w := a.world
	var err error
	for end := w.now + openWithin; ; {
		// After a disaster, the auditor accepts the loss on its first attempt. An ordinary open
		// that keeps the ensemble does not check committed records (P6), so it would succeed.
		// Archiving and every ensemble change would then wait forever for a lost record.
		consent := w.counters.Disasters > 0 && w.beyondModel(a.log)
		if err = a.openLog(openOptions{survey: true, consent: consent, timeout: 6 * second}); err == nil {
			break
		}
		if w.now > end {
			w.fail("L1", "log %s cannot be opened %s after all faults healed: %v", a.log.name, ms(openWithin), err)
			return
		}
		a.rest(between(a.rng, 10*millisecond, 300*millisecond))
	}
	if w.params.moveLoss > 0 && !a.move() || w.params.maintainers > 0 && !a.beDisplaced() {
		return
	}
	if e := a.writer.Ensemble(); w.params.addresses && a.log == w.logs[0] {
		// A live writer must find its nodes again after they swap addresses.
		if a.appendOne(); !a.sync(syncWithin) {
			w.fail("L2", "log %s: nothing is committed past LSN %d: %v",
				a.log.name, a.writer.Committed(), a.writer.Err())
			return
		}
		w.trade(w.byID[e[0].Node], w.byID[e[1].Node])
	}
	for range 3 {
		a.appendOne()
		a.appendBatch()
	}
	within := syncWithin
	if w.params.budget > 0 {
		within += archiveWithin // a full node must first archive and drop its records (L3)
	}
	if !a.sync(within) || a.reported+1 != a.writer.Next() {
		w.fail("L2", "log %s: appends at epoch %d commit up to %d, not %d: %v",
			a.log.name, a.writer.Epoch(), a.writer.Committed(), a.writer.Next()-1, a.writer.Err())
		return
	}
	if !a.close() {
		w.fail("L2", "log %s: the watermark %d does not reach a quorum: %v",
			a.log.name, a.writer.Committed(), a.writer.Err())
		return
	}
	tail := a.writer.Committed()
	w.tracef("%s: log %s has tail %d", a.name, a.log.name, tail)
	a.readHot(tail)
	for end := w.now + archiveWithin; ; {
		why := w.unarchived(a.log, tail)
		if why == "" {
			break
		}
		if w.now > end {
			w.fail("L3", "log %s with tail %d: %s", a.log.name, tail, why)
			return
		}
		a.pump(w.now + 100*millisecond)
	}
	a.readCold(tail)
}

// move moves a log with an unarchived tail to as many other nodes as possible, while the network
// loses messages. The lost messages may cost extra round trips, but the move must succeed.
func (a *writerActor) move() bool {
	w := a.world
	for range 40 {
		data := makePayload(a.rng.Uint64(), 0, 1, 900)
		if lsn, err := a.writer.Append(w.now, data); err == nil {
			a.assigned(lsn, data)
		}
		if !a.sync(syncWithin) {
			w.fail("L2", "log %s: nothing is committed past LSN %d: %v",
				a.log.name, a.writer.Committed(), a.writer.Err())
			return false
		}
	}
	w.net.loss = w.params.moveLoss
	begun := w.now
	err := a.openLog(openOptions{move: true, timeout: 8 * second})
	if err != nil && slices.ContainsFunc(w.nodes, func(n *node) bool { return n.core != nil && n.core.Forgetful() }) {
		// A node stays out of an open if it may have lost records that this open wrote. It joins
		// the next open.
		err = a.openLog(openOptions{move: true, timeout: 8 * second})
	}
	w.net.loss = 0
	w.counters.add(&w.counters.MovesUnderLoss)
	w.tracef("%s: log %s moved in %s: %v", a.name, a.log.name, ms(w.now-begun), err)
	if err != nil {
		w.fail("L1", "log %s does not move to other nodes while %.0f %% of the messages are lost: %v", a.log.name,
			100*w.params.moveLoss, err)
	}
	return err == nil
}

// readHot reads the log from each node in turn, fills the gaps from the archive, and checks the
// result.
func (a *writerActor) readHot(tail protocol.LSN) {
	w := a.world
	got := map[protocol.LSN][]byte{}
	r := &readerActor{client: a.client, log: a.log}
	left := func() []protocol.Range {
		before, lost := w.onRecord(a.log.id)
		return kept(before, tail, lost)
	}
	for _, n := range w.nodes {
		for _, part := range left() {
			for pos := part.From; pos <= part.To; {
				reply := r.reach(n, pos, part.To)
				if reply == nil || reply.Through < pos {
					break
				}
				for _, rec := range reply.Records {
					if rec.LSN <= reply.CLSN {
						w.check.read(a.log.id, rec.LSN, rec.Data, fmt.Sprintf("%s (read by the auditor)", n.id))
						got[rec.LSN] = rec.Data
					}
				}
				pos = reply.Through + 1
			}
		}
		_, lost := w.onRecord(a.log.id)
		for _, l := range lost {
			if reply := r.ask(n.id, l.From, l.To, 0); reply != nil {
				r.served(reply)
			}
		}
	}
	cold := w.newArchive(true, w.ids).Reader(a.log.id)
	for _, part := range left() {
		for lsn := part.From; lsn <= part.To; lsn++ {
			if got[lsn] == nil {
				if rec, err := cold.Read(context.Background(), lsn, archive.Watermark{}, nil); err == nil {
					got[lsn] = rec.Data
				}
			}
		}
	}
	w.check.final(a.log.id, tail, got, "the auditor")
}

// reach asks until n itself replies. The audit of another log may have just restarted it at another
// address, and another node at its old one.
func (r *readerActor) reach(n *node, from, to protocol.LSN) *protocol.ReadReply {
	w := r.world
	for end := w.now + 5*second; ; r.proc.sleep(50 * millisecond) {
		reply := r.ask(n.id, from, to, 0)
		if reply != nil && reply.Incarnation == n.inc || !w.params.addresses || w.now >= end {
			return reply
		}
	}
}

// readCold reads the log from the archive alone, and then decodes each of the log's objects.
func (a *writerActor) readCold(tail protocol.LSN) {
	w := a.world
	arch := w.newArchive(true, w.ids)
	cold := arch.Reader(a.log.id)
	got := map[protocol.LSN][]byte{}
	before, lost := w.onRecord(a.log.id)
	for _, part := range kept(before, tail, lost) {
		for lsn := part.From; lsn <= part.To; lsn++ {
			rec, err := cold.Read(context.Background(), lsn, archive.Watermark{}, nil)
			if err != nil {
				w.fail("L3", "log %s: LSN %d of %d cannot be read from the archive: %v", a.log.name, lsn, tail, err)
				return
			}
			got[lsn] = rec.Data
		}
	}
	w.check.final(a.log.id, tail, got, "the auditor (archive)")
	for o, err := range w.objects(a.log.id) {
		var body []byte
		if err == nil {
			body, _, err = objstore.ReadAll(context.Background(), w.store.inner, arch.KeyString(o.key), 1<<20)
		}
		if err == nil {
			err = archive.Decode(o.key, body, func(r archive.Record) bool {
				if o.key.Kind == archive.Committed {
					w.check.read(a.log.id, r.LSN, r.Data, "object "+arch.KeyString(o.key))
				}
				return true
			})
		}
		if err != nil {
			w.fail("archive", "object %s: %v", arch.KeyString(o.key), err)
			return
		}
	}
	a.verify(arch, max(before, 1), tail, lost)
}

// verify does the work of 'btrlog archive verify --deep'. No record may be missing, and every copy
// must be intact, including the copies in packs.
func (a *writerActor) verify(arch *archive.Archive, from, tail protocol.LSN, lost protocol.LostRanges) {
	w := a.world
	c, err := arch.Contents(context.Background(), a.log.id)
	if err != nil {
		w.fail("archive", "log %s: reading the archive's contents: %v", a.log.name, err)
		return
	}
	if missing := c.Missing(from, tail, lost); len(missing)+len(c.Broken)+len(c.Foreign) > 0 {
		w.fail("archive", "log %s from LSN %d to %d: missing %v, broken %v, foreign %v",
			a.log.name, from, tail, missing, c.Broken, c.Foreign)
		return
	}
	for i := range c.Stored {
		s := &c.Stored[i]
		if err := arch.Verify(context.Background(), s); err != nil && !w.damagedCopy(s) {
			w.fail("archive", "log %s: LSN %d to %d in %s: %v", a.log.name, s.Key.First, s.Key.Last, s.Name, err)
			return
		}
		if s.Duplicate {
			w.counters.add(&w.counters.Doubles)
		}
	}
}

// unarchived returns "" if the log is archived up to tail and its nodes have dropped those records.
// Otherwise it describes the remaining work.
func (w *world) unarchived(l *simLog, tail protocol.LSN) string {
	if a := w.archivedThrough(l); a < tail {
		return fmt.Sprintf("archived through %d only", a)
	}
	e, h, err := w.recorded(l)
	if err != nil {
		return err.Error()
	}
	for _, m := range e {
		n := w.byID[m.Node]
		if n.inc != m.Incarnation || n.core == nil {
			continue
		}
		st, ok := n.of(l.id).core.Log(l.id)
		if ok && st.Activated == h.Last().Epoch && st.DroppedThrough < tail {
			return fmt.Sprintf("archived, but %s has dropped through %d only (archived through %d there, "+
				"watermark %d, highest %d)",
				n.id, st.DroppedThrough, st.ArchivedThrough, st.CLSN, st.Highest)
		}
		if ok && st.Activated == h.Last().Epoch {
			if why := n.of(l.id).leftover(l.id, st.DroppedThrough); why != "" {
				return why
			}
		}
	}
	return w.notLeft(l, e)
}

// leftover describes a record that the shard has dropped but the store still has, or returns "".
// Such a record would keep its segment file from ever being freed.
func (n *node) leftover(log protocol.LogID, dropped protocol.LSN) (why string) {
	v := n.core.View()
	v.Streams(binary.BigEndian.AppendUint64(nil, uint64(log)), func(id lst.StreamID) bool {
		if st, ok := v.Stat(id); ok && st.Count > 0 && st.First <= uint64(dropped) {
			why = fmt.Sprintf("dropped through %d by %s, whose store still has LSN %d of stream %v",
				dropped, n.id, st.First, id)
		}
		return why == ""
	})
	return why
}

// storedObject describes an archive object in the object store.
type storedObject struct {
	key      archive.Key
	size     int64
	modified time.Time // true time, without clock skew
}

// objects lists the objects of a log, bypassing all faults.
func (w *world) objects(log protocol.LogID) iter.Seq2[storedObject, error] {
	return func(yield func(storedObject, error) bool) {
		arch := w.newArchive(true, w.ids)
		for o, err := range objstore.All(context.Background(), w.store.inner, archPrefix+log.String()+"/") {
			var k archive.Key
			if err == nil {
				k, err = arch.ParseKey(o.Key)
			}
			if !yield(storedObject{k, o.Size, w.copies.born[o.Key]}, err) || err != nil {
				return
			}
		}
	}
}

// archivedThrough returns the highest LSN up to which every record is trimmed, lost, or archived
// with proof of its commit. The records in the excused ranges count as archived.
func (w *world) archivedThrough(l *simLog, excused ...protocol.Range) protocol.LSN {
	before, lost := w.onRecord(l.id)
	objects, err := w.newArchive(true, w.ids).ListObjects(context.Background(), l.id, before-1)
	if err != nil {
		w.fail("archive", "listing a healthy store: %v", err)
		return 0
	}
	for _, r := range excused {
		objects = append(objects, protocol.ArchivedObject{First: r.From, Last: r.To, CLSN: r.To})
	}
	return provenThrough(before-1, objects, lost)
}

// provenThrough returns the end of the gapless range that starts at from+1. Each record in that
// range is either lost or proven to be committed by one of the objects.
func provenThrough(from protocol.LSN, objects []protocol.ArchivedObject, lost protocol.LostRanges) protocol.LSN {
	for raised := true; raised; {
		raised = false
		if l, ok := lost.At(from + 1); ok {
			from, raised = l.To, true
		}
		for _, o := range objects {
			if end := min(o.Last, o.CLSN); o.First <= from+1 && end > from {
				from, raised = end, true
			}
		}
	}
	return from
}
