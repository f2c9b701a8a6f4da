package sim

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
	"github.com/btrlog/btrlog/lab/rig/realdata"
)

// writerActor is a process that opens a log and appends for a while. It then closes the log,
// abandons it, is fenced or is killed.
type writerActor struct {
	*client
	log      *simLog
	writer   *protocol.Writer
	owner    meta.Owner
	record   meta.LogRecord          // as the writer has last seen it
	sent     map[protocol.LSN][]byte // appended records not yet known to be committed
	reported protocol.LSN            // the checker knows of all commits up to this LSN
	cfg      protocol.WriterConfig
	sends    []protocol.Send
	buf      []byte

	flushAt protocol.Time // when the deferred messages leave; 0 if there are none

	credits map[protocol.Incarnation]int // from the latest acks; only in a flooded world

	// See maintenance.go.
	maintenance bool          // this is no user's writer
	user        string        // the nonce of the last epoch that this writer acquired
	nonce       string        // of a request for an epoch whose outcome is unknown
	reopening   bool          // the writer has acquired an epoch, but has not opened it yet
	displaced   bool          // the writer has seen maintenance, and has not reopened the log since
	checkAt     protocol.Time // the earliest time of the next unprompted read of the metadata
	reclaimAt   protocol.Time // the earliest time of the next attempt to reclaim the log
}

// startWriter starts a process that repeatedly opens a log and writes to it, until the world heals.
func (w *world) startWriter(l *simLog) {
	c := w.newClient("writer", func(c *client) {
		a := &writerActor{client: c, log: l}
		c.proc.sleep(between(c.rng, 0, 500*millisecond))
		for !w.healed && !l.deleted {
			if err := a.openLog(openOptions{
				change:  c.rng.IntN(6) == 0,
				survey:  c.rng.IntN(2) == 0,
				standby: c.rng.IntN(4) == 0,
				resumes: pick(c.rng, 0, 0, l.saved),
				timeout: 4 * second,
			}); err != nil {
				if lostTheRace(err) {
					w.counters.add(&w.counters.Fenced)
				}
				a.rest(between(c.rng, 10*millisecond, second))
				continue
			}
			a.write(w.now + between(c.rng, w.params.life/4, 2*w.params.life))
			l.saved = a.writer.Epoch()
		}
	})
	c.respawn = func() { w.startWriter(l) }
}

// rest sleeps for d. Messages that arrive in the meantime queue up.
func (a *writerActor) rest(d protocol.Time) {
	a.proc.sleep(d)
}

func (a *writerActor) openLog(o openOptions) error {
	op, err := a.open(a.log, o)
	if err != nil {
		return err
	}
	cfg := op.Opened.Config
	p := a.world.params
	cfg.SegmentAge, cfg.Retain, cfg.RetainBytes, cfg.Flights = p.segmentAge, p.retain, p.retainBytes, p.flights
	w, err := protocol.NewWriter(cfg, a.world.now)
	if err != nil {
		a.world.fail("open", "%s: %v", a.name, err)
		return err
	}
	a.cfg, a.record = cfg, op.Metadata
	a.writer, a.owner, a.reported, a.sent = w, a.record.Owner(), cfg.Tail, map[protocol.LSN][]byte{}
	a.writing, a.user, a.nonce, a.reopening, a.displaced = w, a.owner.Nonce, "", false, false
	return nil
}

// write performs random writer operations until the given time, or until the writer loses the log.
// A writer that still owns the log then either closes or abandons it.
func (a *writerActor) write(until protocol.Time) {
	w := a.world
	for !a.ended() && w.now < until && !w.healed {
		a.writer.SetBurst(w.now, w.params.bursts && a.writer.Next()%32 >= 16)
		switch r := a.rng.IntN(100); {
		case r < 55:
			a.appendOne()
		case r < 70:
			a.appendBatch()
		case r < 88:
			a.sync(2 * second)
		case r < 91:
			a.pump(w.now)
			a.writer.Seal()
		case r < 93 && !w.params.calm && !w.params.steady:
			// If another writer opens the log during this long pause, this one wakes up as a
			// zombie: it has lost the log but does not know it.
			w.counters.add(&w.counters.Zombies)
			a.rest(between(a.rng, 100*millisecond, 3*second))
		case r < 95 && !w.params.calm && !w.params.steady:
			a.reopen()
		}
		a.pump(w.now + protocol.Time(a.rng.ExpFloat64()*float64(w.params.think)))
	}
	if a.ended() {
		w.tracef("%s: lost the log: %v", a.name, a.writer.Err())
		a.checkEnded()
		a.checkQuorumLost()
		if errors.Is(a.writer.Err(), protocol.ErrFenced) {
			w.counters.add(&w.counters.Fenced)
			a.checkFenced(a.log, meta.Owner{Nonce: a.user})
		}
		return
	}
	if a.rng.IntN(2) == 0 {
		a.close()
	} // otherwise the next writer has to recover the tail
}

func (a *writerActor) size() int {
	if a.rng.IntN(8) == 0 {
		return a.world.params.maxRecord
	}
	return payloadHead + a.rng.IntN(1+a.world.params.maxRecord/4)
}

func (a *writerActor) appendOne() {
	w := a.world
	data := makePayload(a.rng.Uint64(), 0, 1, a.size())
	lsn, err := a.writer.Append(w.now, data)
	if err != nil {
		a.refused(err)
		return
	}
	w.counters.add(&w.counters.Appends)
	a.assigned(lsn, data)
}

func (a *writerActor) appendBatch() {
	w := a.world
	id, n := a.rng.Uint64(), 2+a.rng.IntN(3)
	var recs [][]byte
	for i := range n {
		recs = append(recs, makePayload(id, uint32(i), uint32(n), a.size()))
	}
	first, _, err := a.writer.AppendBatch(w.now, recs)
	if err != nil {
		a.refused(err)
		return
	}
	w.counters.add(&w.counters.AppendBatches)
	for i, r := range recs {
		a.assigned(first+protocol.LSN(i), r)
	}
}

func (a *writerActor) refused(err error) {
	if errors.Is(err, protocol.ErrWindowFull) {
		a.world.counters.add(&a.world.counters.WindowFull)
	}
}

func (a *writerActor) assigned(lsn protocol.LSN, data []byte) {
	a.sent[lsn] = data
	a.world.check.assigned(a.log.id, a.writer.Epoch(), lsn, data)
}

// pump sends and receives messages until the given time, as the client library's goroutines do.
func (a *writerActor) pump(until protocol.Time) {
	w := a.world
	for {
		for m := a.nextReply(); m != nil; m = a.nextReply() {
			a.writer.Handle(w.now, m)
			if ack, ok := m.(*protocol.Ack); ok {
				a.noteRefusal(ack)
				a.noteCredit(ack)
			}
		}
		a.acknowledge()
		a.writer.Tick(w.now)
		if w.params.followers {
			a.writer.TellFollowers(w.now)
		}
		a.flush()
		if a.mustCheckRecord() {
			a.checkRecord()
			continue
		}
		if a.mustReclaim() {
			a.reopen()
		}
		if w.now >= until || a.ended() {
			return
		}
		wake := min(until, a.writer.NextTick())
		if a.flushAt > w.now {
			wake = min(wake, a.flushAt)
		}
		a.idle(max(wake, w.now+1))
	}
}

// flush sends the writer's pending messages.
func (a *writerActor) flush() {
	if a.mustDefer() {
		return
	}
	a.sends = a.writer.Route(a.world.now, a.writer.TakeSends(a.sends[:0]))
	a.world.counters.Fallbacks += a.writer.TakeFallbacks()
	for _, s := range a.sends {
		to, peers := a.writer.Ensemble()[s.Node].Node, a.writer.Ensemble().Subset(s.Also)
		switch s.Kind {
		case protocol.SendAppend:
			var m protocol.Append
			a.buf = a.writer.Fill(s, &m, a.buf[:0])
			a.sendVia(to, &m, peers)
		default:
			a.sendVia(to, a.writer.Message(s), peers)
		}
	}
}

// acknowledge reports newly committed records to the checker. From now on, the application may rely
// on them.
func (a *writerActor) acknowledge() {
	for a.reported < a.writer.Committed() {
		a.reported++
		if data, ok := a.sent[a.reported]; ok {
			a.world.check.acked(a.log.id, a.writer.Epoch(), a.reported, data, a.name)
			delete(a.sent, a.reported)
			a.log.noteCommit(a.world)
			a.world.reach(afterAck)
		}
	}
}

// sync waits until all appended records are committed. After a timeout, their outcome is unknown.
func (a *writerActor) sync(patience protocol.Time) bool {
	w := a.world
	if w.mutant.ReuseAfterCancel {
		patience = min(patience, 100*millisecond) // give up while appends are still in flight
	}
	want, end := a.writer.Next()-1, w.now+patience
	for a.writer.Committed() < want && !a.ended() && w.now < end {
		a.pump(min(end, w.now+10*millisecond))
	}
	if w.mutant.ReuseAfterCancel && a.writer.Committed() < want && a.writer.Err() == nil {
		a.cancel()
	}
	return a.writer.Committed() >= want
}

// cancel implements the mutant ReuseAfterCancel. It forgets the uncommitted records, so that their
// LSNs are assigned again.
func (a *writerActor) cancel() {
	cfg := a.cfg
	cfg.Tail, cfg.SegStart, cfg.SegOff = a.writer.Committed(), 0, 0
	if w, err := protocol.NewWriter(cfg, a.world.now); err == nil {
		a.writer, a.writing = w, w
	}
}

// close closes the log cleanly. It commits all records, seals the segment, and waits until a quorum
// knows the watermark.
func (a *writerActor) close() bool {
	w := a.world
	if !a.sync(3 * second) {
		return false
	}
	a.writer.Finish()
	for end := w.now + 3*second; !a.writer.Settled() && !a.ended() && w.now < end; {
		epoch := a.writer.Epoch()
		if a.pump(min(end, w.now+5*millisecond)); a.writer.Epoch() != epoch {
			a.writer.Finish() // the writer has reclaimed its log
		}
	}
	return a.writer.Settled()
}

// reopen moves a live writer to a new epoch, usually with a different ensemble (P11).
func (a *writerActor) reopen() {
	w := a.world
	if a.writer.Err() != nil {
		return
	}
	// The old epoch can commit records until Qr nodes have promised the new one (X5).
	a.duringOpen = func(m protocol.Reply) {
		a.writer.Handle(w.now, m)
		if ack, ok := m.(*protocol.Ack); ok {
			a.noteRefusal(ack)
			a.acknowledge()
		}
		if w.params.eagerMoves && !w.healed && a.writer.Err() == nil && a.rng.IntN(3) == 0 {
			a.appendOne()
			a.flush()
		}
	}
	defer func() { a.duringOpen = nil }()
	roams := !w.params.night // there, only the faults move a log
	op, err := a.open(a.log, openOptions{live: a, change: roams && a.rng.IntN(3) > 0, survey: roams,
		timeout: 4 * second})
	if err != nil {
		if lostTheRace(err) {
			w.counters.add(&w.counters.Fenced)
		}
		a.checkRecord()
		a.reclaimAt = w.now + between(a.rng, 10*millisecond, 300*millisecond)
		return
	}
	if err := a.writer.Reopened(w.now, op.Opened.Config); err != nil {
		return
	}
	if a.displaced {
		w.counters.add(&w.counters.Reclaims)
	}
	a.cfg, a.record, a.reopening, a.displaced = op.Opened.Config, op.Metadata, false, false
	w.counters.add(&w.counters.LiveReopens)
	a.acknowledge()
	for x := a.writer.Committed() + 1; x < a.writer.Next(); x++ {
		w.check.assigned(a.log.id, a.writer.Epoch(), x, a.sent[x])
	}
}

// Raise implements takeover.Live. The nonce stays the same until a request has succeeded (P1).
func (a *writerActor) Raise(r meta.Raise) meta.Raise {
	a.nonce = cmp.Or(a.nonce, r.Nonce)
	r.Nonce, r.From, r.Known = a.nonce, a.owner, nil
	return r
}

// Committed implements takeover.Live.
func (a *writerActor) Committed() protocol.LSN { return a.writer.Committed() }

// Reached implements takeover.Live. Only the texts of errors depend on it.
func (*writerActor) Reached(takeover.Step, protocol.Epoch, protocol.Ensemble) {}

// payload is the header of every simulated record. It identifies the append and the record's
// position in the batch.
type payload struct {
	id         uint64
	pos, count uint32
}

const payloadHead = 16

// makePayload returns a record of at least payloadHead bytes. All its bytes derive from the header.
func makePayload(id uint64, pos, count uint32, size int) []byte {
	b := make([]byte, max(size, payloadHead))
	binary.LittleEndian.PutUint64(b, id)
	binary.LittleEndian.PutUint32(b[8:], pos)
	binary.LittleEndian.PutUint32(b[12:], count)
	realdata.Fill(b[payloadHead:], realdata.Kind(id%uint64(realdata.Kinds)), id+uint64(pos))
	return b
}

func parsePayload(b []byte) (payload, bool) {
	if len(b) < payloadHead {
		return payload{}, false
	}
	return payload{
		binary.LittleEndian.Uint64(b), binary.LittleEndian.Uint32(b[8:]), binary.LittleEndian.Uint32(b[12:]),
	}, true
}

func describe(b []byte) string {
	p, ok := parsePayload(b)
	if !ok {
		return fmt.Sprintf("%d bytes", len(b))
	}
	return fmt.Sprintf("record %016x.%d/%d", p.id, p.pos, p.count)
}
