package sim

import (
	"context"
	"encoding/binary"
	"iter"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
	"github.com/btrlog/btrlog/lst"
)

// In a disaster, a log loses more disks than it can tolerate. An open must not guess what they
// contained. Instead, the log's owner explicitly accepts the loss of the missing records (P5).

// disaster wipes or damages at least Qw disks of one log's ensemble. It affects all logs on them.
func (w *world) disaster() {
	if w.counters.Disasters >= w.params.disasters {
		return
	}
	l := w.logs[w.faultRand.IntN(len(w.logs))]
	if l.deleted {
		return
	}
	e, _, err := w.recorded(l)
	if err != nil || len(e) == 0 {
		return
	}
	w.counters.add(&w.counters.Disasters)
	qw := w.quorum(l)
	lost := qw + w.faultRand.IntN(len(e)-qw+1)
	all := w.params.listLag > 0 && w.faultRand.IntN(2) == 0
	if all {
		// The most recently archived records will be on no disk, and not yet in the owner's
		// listing.
		lost, w.store.late = len(e), w.now+w.params.listLag
	}
	for _, i := range w.faultRand.Perm(len(e))[:lost] {
		n := w.byID[e[i].Node]
		switch {
		case n.inc != e[i].Incarnation:
		case n.state == nodeUp && !all && w.faultRand.IntN(3) == 0:
			w.damage(n) // the node's other records stay readable
		default:
			w.wipe(n)
		}
	}
	for _, l := range w.logs {
		if !l.deleted {
			w.owner(l)
		}
	}
}

// beyondModel reports whether a log's recorded ensemble has lost more disks than it can tolerate.
func (w *world) beyondModel(l *simLog) bool { return w.tooMany(l, diskDamage.bad) }

// mayBeLost reports whether a disaster may have destroyed a record, because at least Qw of its
// disks are gone or damaged at that record. After any other fault, at least one of the Qw disks
// that stored the record can still read it.
//
// The log may keep running, since an open that keeps the ensemble does not check committed records
// (P6). A reader can therefore discover the loss before the owner has accepted it.
func (w *world) mayBeLost(l *simLog, lsn protocol.LSN) bool {
	return w.counters.Disasters > 0 && w.tooMany(l, func(damage diskDamage) bool { return damage.hits(lsn) })
}

// tooMany reports whether at least Qw disks of a log's recorded ensemble are gone or have damage
// for which the "counts" callback returns true.
func (w *world) tooMany(l *simLog, counts func(diskDamage) bool) bool {
	e, _, err := w.recorded(l)
	gone := 0
	for _, m := range e {
		if n := w.byID[m.Node]; n.inc != m.Incarnation || counts(n.damageOf(l.id)) {
			gone++
		}
	}
	return err == nil && gone >= w.quorum(l)
}

// owner opens a log after a disaster, accepts the loss of missing records, and then writes to it.
func (w *world) owner(l *simLog) {
	w.newClient("owner", func(c *client) {
		a := &writerActor{client: c, log: l}
		for !w.healed && !l.deleted {
			c.proc.sleep(between(c.rng, 50*millisecond, second))
			if !w.beyondModel(l) {
				return // another client's open has recovered the log
			}
			if a.openLog(openOptions{consent: true, survey: true, timeout: 4*second + w.params.listLag}) == nil {
				a.write(w.now + between(c.rng, w.params.life/4, 2*w.params.life))
				return
			}
		}
	})
}

// consent builds the owner's acceptance of a loss. It is valid only for the log and epoch that the
// owner inspected, so that epoch must still be current when the token is acquired.
func (c *client) consent(l *simLog) (_ *takeover.AcceptLoss, gone []protocol.Incarnation, _ error) {
	w := c.world
	rec, e, err := c.load(l)
	if err != nil {
		return nil, nil, err
	}
	consent := &takeover.AcceptLoss{Log: l.id, Epoch: rec.Epoch,
		Wait: time.Duration(between(c.rng, 50*millisecond, 400*millisecond))}
	spare := len(w.nodes) - rec.Options.N
	for _, m := range e {
		n := w.byID[m.Node]
		switch {
		case n.inc != m.Incarnation:
		case spare > 0 && !w.healed && c.rng.IntN(2) == 0:
			// Declare a node gone although it is unreachable only for this client. The old writer
			// may still be using it.
			w.counters.add(&w.counters.CalledGone)
			spare--
			w.net.block(c.endpoint, n.endpoint, w.now+5*second)
			w.net.block(n.endpoint, c.endpoint, w.now+5*second)
		default:
			continue
		}
		gone = append(gone, m.Incarnation)
		consent.Gone = append(consent.Gone, string(m.Node))
	}
	w.tracef("%s: log %s: its owner calls %v gone", c.name, l.name, consent.Gone)
	return consent, gone, nil
}

// scanner reads records one at a time. It replaces archive.Reader.Scan, which starts goroutines to
// read ahead.
func scanner(r *archive.Reader) archive.Scan {
	return func(ctx context.Context, from, to protocol.LSN, wm archive.Watermark) iter.Seq2[archive.Record, error] {
		return func(yield func(archive.Record, error) bool) {
			for x := from; x <= to; x++ {
				rec, err := r.Read(ctx, x, wm, nil)
				if !yield(rec, err) || err != nil {
					return
				}
			}
		}
	}
}

// checkGivenUp checks the ranges that an open has just declared lost. The metadata must list these
// ranges, and the open must not have given up any record of which a copy was available.
func (c *link) checkGivenUp(lost protocol.LostRanges) {
	w, l := c.world, c.intent.log
	epoch, loss, members, history := c.cfg.Epoch, c.cfg.Loss, c.cfg.Recorded, c.cfg.History
	trimBefore, recorded := w.onRecord(l.id)
	for _, r := range lost {
		if x, ok := recorded.At(r.From); r.To >= trimBefore && (!ok || x.To < r.To) {
			w.fail("P5", "log %s: LSNs [%d,%d] are given up at epoch %d, but the metadata does not list them",
				l.name, r.From, r.To, epoch)
		}
		if r.Skipped {
			w.counters.add(&w.counters.Skips) // LSNs after the last record found
		} else {
			w.counters.add(&w.counters.LostRanges)
		}
		for o, err := range w.objects(l.id) {
			// Ignore objects written after the open began, which the opener could not know about. A
			// node that was wrongly declared gone may write them.
			if err == nil && o.modified.Before(c.began) && o.key.Kind == archive.Committed &&
				o.key.First <= r.To && o.key.Last >= r.From {
				w.fail("P5", "log %s: LSNs [%d,%d] are given up at epoch %d, and object [%d,%d] has some of them",
					l.name, r.From, r.To, epoch, o.key.First, o.key.Last)
			}
		}
		for _, m := range members {
			n := w.byID[m.Node]
			if n.inc != m.Incarnation || n.state != nodeUp || n.damaged || slices.Contains(loss.Gone, m.Incarnation) {
				continue
			}
			if x, label := n.holds(l.id, r, history); x != 0 {
				w.fail("P5", "log %s: LSNs [%d,%d] are given up at epoch %d, and %s has %d under label %d",
					l.name, r.From, r.To, epoch, n.id, x, label)
			}
		}
	}
}

// holds returns the LSN and label of a non-void copy in r on the node's disk, or zero if none
// exists.
func (n *node) holds(
	log protocol.LogID, r protocol.Lost, history protocol.History,
) (x protocol.LSN, label protocol.Epoch) {
	var prefix [8]byte
	binary.BigEndian.PutUint64(prefix[:], uint64(log))
	v := n.of(log).core.View()
	v.Streams(prefix[:], func(id lst.StreamID) bool {
		e := protocol.Epoch(binary.BigEndian.Uint64(id[8:]))
		for _, have := range v.Extents(id, nil) {
			for y := max(protocol.LSN(have.From), r.From); y < protocol.LSN(have.To) && y <= r.To && x == 0; y++ {
				if e < r.Epoch && !history.Void(e, y) {
					x, label = y, e
				}
			}
		}
		return x == 0
	})
	return x, label
}
