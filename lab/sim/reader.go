package sim

import (
	"errors"
	"fmt"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/protocol"
)

// readerActor reads a log like a client that has no watermark of its own. It returns the records
// that a node reports as committed, and fills gaps from other nodes or from the archive.
type readerActor struct {
	*client
	log      *simLog
	cold     *archive.Reader
	pos      protocol.LSN // next LSN to return
	req      uint64
	ensemble protocol.Ensemble
	mark     archive.Watermark // used for reads from the archive
	list     protocol.Listing
}

// hotReader reads a log from its nodes and occasionally starts over. If the "follow" flag is set,
// it uses long polls.
func (w *world) hotReader(l *simLog, follow bool) {
	w.newClient("reader", func(c *client) {
		r := &readerActor{client: c, log: l, pos: 1, cold: w.newArchive(false, c.rng).Reader(l.id)}
		for !l.deleted {
			c.proc.sleep(between(c.rng, millisecond, 60*millisecond))
			if r.ensemble == nil || c.rng.IntN(20) == 0 {
				_, e, err := c.load(l)
				if err != nil || len(e) == 0 {
					continue
				}
				r.ensemble = e
			}
			m := r.ensemble[c.rng.IntN(len(r.ensemble))]
			wait := protocol.LSN(0)
			if follow {
				wait = r.pos - 1
			}
			reply := r.ask(m.Node, r.pos, r.pos+protocol.LSN(c.rng.IntN(40)), wait)
			if reply == nil {
				continue
			}
			at := r.pos
			r.serve(reply)
			if r.pos <= reply.ArchivedThrough {
				r.fromArchive(min(reply.ArchivedThrough, r.pos+10), reply.ArchivedThrough)
			} else if r.pos == at && r.pos <= reply.CLSN {
				r.explained()
			}
			if r.pos > reply.CLSN && c.rng.IntN(30) == 0 {
				r.pos = 1
			}
		}
	})
}

// ask sends one Read and waits for the reply.
func (r *readerActor) ask(node protocol.NodeID, from, to, waitAbove protocol.LSN) *protocol.ReadReply {
	r.req++
	r.send(node,
		&protocol.Read{Log: r.log.id, Req: r.req, From: from, To: to, MaxBytes: 16 << 10, WaitAbove: waitAbove})
	for end := r.world.now + 200*millisecond; r.world.now < end; {
		r.idle(end)
		for m := r.nextReply(); m != nil; m = r.nextReply() {
			if reply, ok := m.(*protocol.ReadReply); ok && reply.Req == r.req && reply.Status == protocol.StatusOK {
				return reply
			}
		}
	}
	return nil
}

// serve passes a reply's committed records to the checker, in order, up to the first gap.
func (r *readerActor) serve(reply *protocol.ReadReply) {
	r.world.counters.add(&r.world.counters.HotReads)
	r.served(reply)
	for _, rec := range reply.Records {
		if rec.LSN != r.pos || rec.LSN > reply.CLSN {
			continue
		}
		r.world.check.read(r.log.id, rec.LSN, rec.Data, r.name)
		r.world.counters.add(&r.world.counters.HotRecords)
		r.pos++
	}
}

// served checks that a reply contains no record that the metadata lists as lost.
func (r *readerActor) served(reply *protocol.ReadReply) {
	for _, rec := range reply.Records {
		if rec.LSN <= reply.CLSN {
			r.world.check.resurrected(r.log.id, rec.LSN, reply.Activated, fmt.Sprint(reply.Incarnation))
		}
	}
}

// explained reads the log's metadata to learn why the next LSN is missing, and skips a trimmed or
// lost range. It returns false if the metadata does not explain the gap.
func (r *readerActor) explained() bool {
	rec, _, err := r.load(r.log)
	if err != nil {
		return true // the metadata is unavailable, or the log is deleted
	}
	if r.pos < rec.TrimBefore {
		r.world.check.trimmedRead(r.log.id, r.pos, r.name)
		r.pos = rec.TrimBefore
		return true
	}
	if l, ok := rec.LostRanges().At(r.pos); ok {
		r.world.check.dataLoss(r.log.id, r.pos, r.name)
		r.pos = l.To + 1
		return true
	}
	return false
}

// fromArchive reads archived records up to the LSN "to". The argument "through" is the
// archived-through LSN that a node reported. Records that may not be listed yet are left for a
// later call.
func (r *readerActor) fromArchive(to, through protocol.LSN) {
	r.world.counters.add(&r.world.counters.ColdReads)
	r.list.Lag = r.world.params.listLag
	if r.world.mutant.BelieveLists {
		r.list.Lag = 0
	}
	for r.pos <= to {
		r.list.Archived(r.world.now, through)
		shows := r.list.Shows(r.pos)
		rec, err := r.cold.Read(r.context(3*second), r.pos, r.mark, nil)
		if err != nil {
			var absent *archive.NotFoundError
			if missing := errors.As(err, &absent); missing && !shows {
				r.world.counters.add(&r.world.counters.Unlisted)
			} else if missing && !r.explained() {
				// The node's archived-through covers this LSN, so an object must contain it (P3).
				r.world.fail("P3", "log %s: a node reports LSN %d as archived, but the archive does not have it",
					r.log.name, r.pos)
			}
			return
		}
		r.world.check.read(r.log.id, r.pos, rec.Data, r.name+" (archive)")
		r.world.counters.add(&r.world.counters.ColdRecords)
		r.pos++
	}
}

// absent reports whether the archive still lacks the next LSN once listings have caught up.
func (r *readerActor) absent() bool {
	for r.world.params.storeStale > 0 {
		r.proc.sleep(r.world.params.listLag + millisecond)
		_, err := r.cold.Read(r.context(3*second), r.pos, archive.Watermark{}, nil)
		var absent *archive.NotFoundError
		switch {
		case err == nil:
			return false
		case errors.As(err, &absent):
			return true
		} // otherwise the store is unreachable
	}
	return true
}

// coldReader reads a log from the archive alone, in order, and starts over at its end.
func (w *world) coldReader(l *simLog) {
	w.newClient("cold", func(c *client) {
		r := &readerActor{client: c, log: l, pos: 1, cold: w.newArchive(false, c.rng).Reader(l.id)}
		for !l.deleted {
			c.proc.sleep(between(c.rng, 5*millisecond, 200*millisecond))
			r.world.counters.add(&r.world.counters.ColdReads)
			rec, err := r.cold.Read(c.context(3*second), r.pos, archive.Watermark{}, nil)
			var absent *archive.NotFoundError
			switch {
			case err == nil:
				w.check.read(l.id, r.pos, rec.Data, c.name)
				w.counters.add(&w.counters.ColdRecords)
				r.pos++
			case errors.As(err, &absent) && absent.Next != 0:
				r.pos = absent.Next // skip a gap that is not archived yet
			case errors.As(err, &absent) && c.rng.IntN(3) == 0:
				r.pos = 1
			}
		}
	})
}

// mergeReader reads from all nodes of a log at once and combines the replies with protocol.Merge,
// as a client does when one node is not enough. This tests loss detection, the linearizable tail,
// and reading a lagging node's copies under another node's watermark.
func (w *world) mergeReader(l *simLog) {
	w.newClient("merge", func(c *client) {
		r := &readerActor{client: c, log: l, pos: 1, cold: w.newArchive(false, c.rng).Reader(l.id)}
		m := protocol.Merge{Rules: w.mutant.Rules}
		fresh := false
		for !l.deleted {
			c.proc.sleep(between(c.rng, millisecond, 80*millisecond))
			before := w.check.log(l.id).acked
			tail := c.rng.IntN(4) == 0
			if !fresh || tail || m.NeedsRecord() || c.rng.IntN(10) == 0 {
				rec, e, err := c.load(l)
				if err != nil || len(e) == 0 {
					continue
				}
				m.SetView(protocol.ReadView{
					Ensemble:   e,
					Qw:         rec.Options.Qw,
					History:    rec.History,
					TrimBefore: rec.TrimBefore,
					Lost:       rec.LostRanges(),
				})
				fresh = true
			}
			// Nodes forget a deleted log, and then report it as empty. A reader that paused
			// that long would get a short tail, so worlds with deletions have no such pause.
			if tail && w.params.maintainers > 0 && !w.params.deletes && c.rng.IntN(4) == 0 {
				c.proc.sleep(between(c.rng, 0, 2*second)) // the log may move, and its nodes may leave it (H23)
			}
			known := m.Known()
			replies := r.askAll(&m, tail)
			w.check.watermark(l.id, m.Known(), c.name)
			if tail {
				r.tail(&m, before, replies)
				continue
			}
			if m.NeedsRecord() {
				fresh = false
				continue
			}
			r.serveMerged(&m, replies, known)
			if r.pos > m.Known() && c.rng.IntN(10) == 0 {
				r.pos = 1
			}
		}
	})
}

// askAll sends a Read to every member and returns the timely replies, indexed by member.
func (r *readerActor) askAll(m *protocol.Merge, stateOnly bool) []*protocol.ReadReply {
	view := m.View()
	r.req++
	from, to := r.pos, r.pos+protocol.LSN(r.rng.IntN(40))
	if stateOnly {
		from, to = 0, 0
	}
	for _, member := range view.Ensemble {
		r.send(member.Node,
			&protocol.Read{Log: r.log.id, Req: r.req, From: from, To: to, MaxBytes: 64 << 10, Raw: true})
	}
	replies := make([]*protocol.ReadReply, len(view.Ensemble))
	left := len(replies)
	for end := r.world.now + 60*millisecond; left > 0 && r.world.now < end; {
		r.idle(end)
		for msg := r.nextReply(); msg != nil; msg = r.nextReply() {
			if reply, ok := msg.(*protocol.ReadReply); ok && reply.Req == r.req {
				if i := m.Observe(reply); i >= 0 && replies[i] == nil {
					replies[i] = reply
					left--
				}
			}
		}
	}
	m.Settle(replies)
	return replies
}

func (r *readerActor) tail(m *protocol.Merge, before protocol.LSN, replies []*protocol.ReadReply) {
	answered := 0
	for _, reply := range replies {
		if reply != nil {
			answered++
		}
	}
	if answered < m.View().Qr() || m.NeedsRecord() {
		return
	}
	tail, decided, _ := m.Tail(m.Highest(replies), replies)
	if !decided {
		return
	}
	m.Counted(tail)
	r.world.counters.add(&r.world.counters.Tails)
	epoch := m.View().History.Last().Epoch
	if tail <= m.Archived() {
		epoch = ^protocol.Epoch(0) // a node that has missed epochs still learns what they have archived
	}
	r.world.check.tailRead(r.log.id, epoch, before, tail, r.name)
}

// serveMerged checks the records in the replies to one askAll. The argument "known" is the highest
// LSN that the reader knew to be committed when it sent the requests.
func (r *readerActor) serveMerged(m *protocol.Merge, replies []*protocol.ReadReply, known protocol.LSN) {
	w := r.world
	mark, epoch := m.Watermark()
	if r.mark = (archive.Watermark{}); epoch != 0 {
		r.mark = archive.Watermark{LSN: mark, Epoch: epoch, History: m.View().History}
	}
	run := m.RawRun(r.pos, min(mark, r.pos+40), replies, nil)
	for _, rec := range run {
		w.check.read(r.log.id, rec.LSN, rec.Data, r.name)
		w.counters.add(&w.counters.MergedRecords)
		r.pos++
	}
	if len(run) > 0 || r.pos > m.Known() {
		return
	}
	if _, lost := m.View().Lost.At(r.pos); lost || r.pos < m.View().TrimBefore {
		r.explained()
		return
	}
	if r.pos <= m.Archived() {
		r.fromArchive(min(m.Archived(), r.pos+10), m.Archived())
		return
	}
	if lost, _ := m.Lost(r.pos, replies); lost && r.pos <= known {
		// A committed record that no node stores must be in the archive, which is checked last.
		_, err := r.cold.Read(r.context(3*second), r.pos, archive.Watermark{}, nil)
		var absent *archive.NotFoundError
		if errors.As(err, &absent) && r.absent() && !r.explained() && !w.mayBeLost(r.log, r.pos) {
			w.check.lost(r.log.id, r.pos, r.name)
		}
		w.counters.add(&w.counters.LostThenFound)
	}
}

// nearReader reads the end of a log from node n alone, until the given time.
func (w *world) nearReader(l *simLog, n *node, until protocol.Time) {
	w.newClient("near", func(c *client) {
		r := &readerActor{client: c, log: l}
		for w.now < until && !w.healed && !l.deleted {
			c.proc.sleep(between(c.rng, 2*millisecond, 30*millisecond))
			acked := w.check.log(l.id).acked
			reply := r.ask(n.id, acked-min(acked-min(acked, 1), protocol.LSN(c.rng.Int64N(30))), acked+20, 0)
			if reply != nil && len(reply.Records) > 0 {
				r.pos = reply.Records[0].LSN
				r.serve(reply)
			}
		}
	})
}
