package write

import (
	"log/slog"

	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/read"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
)

// wideBlock is how many bytes of records a busy writer puts into one message on a stream.
const wideBlock = 32 << 10

// turnBlock is the same for a turn on a crowded shard. It holds 128 KiB of large records.
const turnBlock = 129 << 10

// writerHandler implements transport.Handler for a Writer.
type writerHandler struct{ *Writer }

// The lower packages find a log's writer among the transport's handlers, by these interfaces.
var (
	_ conn.Mover  = writerHandler{}
	_ conn.Opener = writerHandler{}
	_ read.Cache  = writerHandler{}
)

func (w writerHandler) OnAck(now protocol.Time, h wire.Header, a *protocol.Ack) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, p := range w.peers {
		if p.Incarnation == h.Incarnation {
			if a.Status == protocol.StatusConflict && w.statuses[i] != a.Status {
				w.client.Log.Repeat(slog.LevelWarn, w.name, "btrlog: a node stores different bytes under this "+
					"writer's LSNs; it is faulty, or another process uses this writer's token: reopen the log",
					"log", w.name, "node", string(p.Node.ID))
			}
			// A node with a full disk still accepts heartbeats. Those replies must not overwrite
			// the status that explains why the node refuses appends.
			if w.statuses[i] != protocol.StatusNoSpace || a.Kind != protocol.AckWatermark ||
				a.Status != protocol.StatusOK {
				w.statuses[i] = a.Status
			}
			p.OnAck(now, h, a)
			w.notePause(now, i, a.RetryAfter)
		}
	}
	if a.Epoch == w.machine.Epoch() {
		w.client.Counters.Refusal(a.Status)
	}
	w.tracer.ack(a, h.Incarnation, now)
	w.machine.HandleAck(now, a)
}

func (w writerHandler) OnReply(now protocol.Time, _ wire.Header, m protocol.Reply, _ bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.machine.Handle(now, m)
}

func (w writerHandler) Advance(now protocol.Time, out *transport.Outbox) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.advance(now, out)
}

func (w writerHandler) Tick(now protocol.Time, out *transport.Outbox) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.armed = takeover.Never
	for i, p := range w.peers {
		if x, overdue := w.machine.Overdue(now, i); overdue && p.InTransit(now, x) {
			w.machine.InTransit(now, i)
		}
	}
	w.machine.Tick(now)
	w.noteStall(now)
	if w.machine.Resting() {
		w.stamps, w.sends = stamps{}, nil
		w.waiters.clear()
	}
	w.advance(now, out)
}

func (w writerHandler) Flush(now protocol.Time, out *transport.Outbox) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err == nil && w.deferred {
		w.send(now, out)
	}
}

func (w writerHandler) OnLookup(l transport.Lookup) {
	w.mu.Lock()
	for _, p := range w.peers {
		if p.OnLookup(l) {
			w.machine.NodeSeen(p.Incarnation, l.Incarnation)
		}
	}
	w.advanceAndUnlock()
}

func (w writerHandler) Closed() { w.clientClosed() }

// setPeers installs the nodes of a new epoch.
func (w *Writer) setPeers(peers []*transport.Peer, writeQuorum int) {
	w.account.moveTo(peers)
	w.peers, w.quorum = peers, writeQuorum
	clear(w.statuses[:])
	clear(w.pauses[:])
	w.endpoint.SetQuorum(peers, writeQuorum)
}

// advanceAndUnlock calls advance, releases mu, and then sends the resulting messages.
func (w *Writer) advanceAndUnlock() {
	var out transport.Outbox
	w.advance(w.client.Now(), &out)
	w.mu.Unlock()
	w.client.Transport.Send(&out)
}

// sendOrDefer adds the machine's messages to the outbox, unless they should wait to share a packet
// with the messages of other logs. A writer with much to send does not wait, which also limits how
// much of a shared packet one writer can occupy. Callers hold mu.
func (w *Writer) sendOrDefer(now protocol.Time, out *transport.Outbox) {
	switch {
	case !w.machine.HasSends():
		w.rearm()
	case w.unsentBytes < transport.MaxBundledBytes && w.endpoint.Defer(now):
		w.deferred = true
	default:
		w.send(now, out)
	}
}

// send adds the machine's messages to the outbox. Callers hold mu.
func (w *Writer) send(now protocol.Time, out *transport.Outbox) {
	if w.deferred {
		w.machine.Flush(now)
	}
	w.deferred, w.unsentBytes = false, 0
	w.sends = w.machine.Route(now, w.machine.TakeSends(w.sends[:0]))
	w.client.CountFallbacks(w.machine.TakeFallbacks())
	for i := range w.sends {
		var err error
		switch s := w.sends[i]; {
		case s.Node < 0: // sendRun has sent it
		case s.Again && s.Also == 0 && w.peers[s.Node].InTransit(now, s.From):
		case s.Kind == protocol.SendAppend:
			err = w.sendRun(now, out, w.sends[i:])
		case s.Also != 0:
			err = w.forwardControl(now, out, s)
		default:
			err = w.peers[s.Node].Send(now, out, w.control(s))
		}
		if err != nil {
			w.client.Log.Error("btrlog: cannot encode a message", "log", w.name, "error", err)
		}
	}
	w.rearm()
}

// control returns the message of a send that is not an append. It is valid until the next call.
func (w *Writer) control(s protocol.Send) protocol.Request {
	if s.Kind == protocol.SendWatermark { // frequent, so it must not allocate
		w.machine.FillPush(s.Node, &w.push)
		return &w.push
	}
	return w.machine.Message(s)
}

// sendRun encodes the records of sends[0] once, and sends them to every node that needs the same
// run of records. It marks those sends as done.
func (w *Writer) sendRun(now protocol.Time, out *transport.Outbox, sends []protocol.Send) error {
	run := sends[0]
	m, err := w.client.Transport.EncodeAppend(out, w.machine, run)
	if err != nil {
		return err
	}
	w.tracer.send(run.From, run.To, now)
	if !w.wide && !run.Again && w.worthWidening(run, m.Len()) {
		w.wide = true
		w.machine.Widen(wideBlock)
	}
	var ask protocol.Members
	for i := range sends {
		s := &sends[i]
		if s.Node < 0 || s.Kind != run.Kind || s.From != run.From || s.To != run.To || s.Again != run.Again {
			continue
		}
		for node := range w.forward(now, out, m, *s).All() {
			if noStream := w.peers[node].SendAppend(now, out, m); noStream {
				w.wide = false
				w.machine.Widen(0)
				ask |= 1 << node
			}
		}
		s.Node = -1
	}
	for node := range ask.All() {
		if p := w.peers[node]; !w.machine.StuckOn(now, node) && p.AsksForShard(now) { // it counts as a heartbeat
			w.push = protocol.Watermark{Log: w.id, Epoch: w.machine.Epoch(), Incarnation: p.Incarnation}
			_ = p.SendDatagram(out, &w.push, nil) // without a session, no stream is of use either
		}
	}
	return nil
}

// worthWidening reports whether runs of this size fill datagrams, and all nodes have a stream. Such
// a busy writer gains nothing from many small packets. A run of one record shows a busy writer only
// if much is in flight before it, or if it begins a turn.
func (w *Writer) worthWidening(run protocol.Send, size int) bool {
	if run.From == run.To && w.account.turn == 0 && w.machine.UncommittedBytes() < min(size+2*wideBlock, 8*size) {
		return false
	}
	all := true
	for _, p := range w.peers {
		if size < p.Node.DatagramLimit()/2 {
			return false
		}
		all = p.HasStream() && all
	}
	return all
}

// rearm sets the timer for the next deadline of the machine or a waiter. If the writer has deferred
// its messages, the timer is set when they are flushed instead. This avoids locking the client's
// timer queue. Callers hold mu.
func (w *Writer) rearm() {
	if w.deferred {
		return
	}
	if at := min(w.machine.NextTick(), w.nextExpiry); at < w.armed {
		w.armed = at
		w.endpoint.Arm(at)
	}
}

// Heartbeat implements btrlog.Writer.Heartbeat.
func (w *Writer) Heartbeat() {
	var out transport.Outbox
	w.mu.Lock()
	if w.err == nil {
		now, epoch := w.client.Now(), w.machine.Epoch()
		if w.progress.fenced && now < w.mending.tokenUntil && !w.machine.Displaced() {
			epoch = w.owner.Epoch // the nodes count only the epoch that they have promised
		}
		for i, p := range w.peers {
			if w.machine.StuckOn(now, i) {
				continue
			}
			// An empty watermark changes nothing at a node, so the node has nothing to write.
			w.push = protocol.Watermark{Log: w.id, Epoch: epoch, Incarnation: p.Incarnation}
			_ = p.Send(now, &out, &w.push) // a watermark can always be encoded
		}
	}
	w.mu.Unlock()
	w.client.Transport.Send(&out)
}
