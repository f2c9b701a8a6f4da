package write

import (
	"time"

	"github.com/btrlog/btrlog/internal/network/stagetrace"
	"github.com/btrlog/btrlog/internal/protocol"
)

// AppendTrace is the inner form of btrlog.AppendTrace, which documents the fields.
type AppendTrace struct {
	LSN                 protocol.LSN
	Epoch               protocol.Epoch
	Begun               time.Time
	Queue, Hold, Commit time.Duration
	Acks                []NodeAck
}

// NodeAck is the inner form of btrlog.NodeAck.
type NodeAck struct {
	Node        string
	Incarnation uint64
	After       time.Duration
}

// appendTrace is the fixed-size form of AppendTrace, which can be reused without allocation.
type appendTrace struct {
	lsn                           protocol.LSN // 0: none
	epoch                         protocol.Epoch
	begun, sent, committed, queue protocol.Time
	acks                          int
	by                            [protocol.MaxEnsemble]protocol.Incarnation
	at                            [protocol.MaxEnsemble]protocol.Time
}

// tracer traces one append at a time. Callers of its methods hold the writer's lock.
type tracer struct {
	latest  protocol.Time // of the current trace
	every   uint64
	current appendTrace
	ring    *stagetrace.Ring[appendTrace]
}

// stamp returns the time of the trace's next stage. Callers read the clock before they get the
// lock, so their time may be earlier than that of the previous stage.
func (t *tracer) stamp(now protocol.Time) protocol.Time {
	t.latest = max(t.latest, now)
	return t.latest
}

// begin starts a trace if [first, last] contains a sampled LSN and no trace is in progress.
func (t *tracer) begin(log protocol.LogID, epoch protocol.Epoch, first, last protocol.LSN, now, queue protocol.Time) {
	if t.current.lsn != 0 {
		return
	}
	if lsn := stagetrace.Pick(log, first, last, t.every); lsn != 0 {
		t.current.lsn, t.current.epoch, t.current.begun, t.current.queue, t.current.sent, t.current.acks =
			lsn, epoch, t.stamp(now), queue, 0, 0
	}
}

// send records that the LSNs [from, to] are being sent.
func (t *tracer) send(from, to protocol.LSN, now protocol.Time) {
	if x := &t.current; x.lsn != 0 && x.sent == 0 && from <= x.lsn && x.lsn <= to {
		x.sent = t.stamp(now)
	}
}

// ack records that a node has acknowledged [a.First, a.Last].
func (t *tracer) ack(a *protocol.Ack, by protocol.Incarnation, now protocol.Time) {
	x := &t.current
	if x.lsn == 0 || a.Kind != protocol.AckAppend || a.Status != protocol.StatusOK || a.Epoch != x.epoch ||
		a.First > x.lsn || x.lsn > a.Last {
		return
	}
	for i := range x.acks {
		if x.by[i] == by {
			return // duplicate ack
		}
	}
	if x.acks < len(x.by) {
		x.by[x.acks], x.at[x.acks] = by, t.stamp(now)
		x.acks++
	}
}

// commit completes the current trace if its LSN is at or below lsn.
func (t *tracer) commit(lsn protocol.LSN, now protocol.Time) {
	x := &t.current
	if x.lsn == 0 || x.lsn > lsn {
		return
	}
	if t.ring == nil {
		t.ring = new(stagetrace.Ring[appendTrace])
	}
	x.committed = t.stamp(now)
	t.ring.Add(x)
	x.lsn = 0
}

// Traces implements btrlog.Writer.Traces.
func (w *Writer) Traces() []AppendTrace {
	w.mu.Lock()
	ring := w.tracer.ring
	names := make(map[protocol.Incarnation]string, len(w.peers))
	for i := range w.peers {
		names[w.peers[i].Incarnation] = string(w.peers[i].Node.ID)
	}
	w.mu.Unlock()
	if ring == nil {
		return nil
	}
	var out []AppendTrace
	for _, x := range ring.All() {
		t := AppendTrace{
			LSN:    x.lsn,
			Epoch:  x.epoch,
			Begun:  w.client.Transport.Began().Add(time.Duration(x.begun)),
			Queue:  time.Duration(x.queue),
			Hold:   time.Duration(x.sent - x.begun),
			Commit: time.Duration(x.committed - x.begun),
		}
		for i := range x.acks {
			t.Acks = append(t.Acks,
				NodeAck{Node: names[x.by[i]], Incarnation: uint64(x.by[i]), After: time.Duration(x.at[i] - x.sent)})
		}
		out = append(out, t)
	}
	return out
}
