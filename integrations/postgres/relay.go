package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
)

const (
	// chunkBytes is the size at which a chunk is appended even if more WAL is ready to be read.
	chunkBytes = 112 << 10
	// serverTimeout is how long the server may ignore status updates before a reconnect.
	serverTimeout = 5 * time.Second
	// standbySlotsEvery is how often the slots on standbys advance.
	standbySlotsEvery = 10 * time.Second

	stalledProblem = "WAL is waiting for the log's nodes"
)

// stream checks the server and then relays its WAL until something fails.
func (r *Receiver) stream(ctx context.Context, c *conn) error {
	var background sync.WaitGroup
	defer background.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	began := time.Now()
	resuming := &resumption{Receiver: r, log: r.owned, conn: c}
	stream, err := r.resume(ctx, resuming)
	if err != nil {
		r.wasted += time.Since(began)
		if r.owned.writer.Err() == nil && !isRefusal(err) && !errors.Is(err, errSlotFreed) {
			r.failing.Store(true)
		}
		return err
	}
	r.wasted = 0
	r.failing.Store(false)
	defer stream.close()
	readEagerly(stream.socket)

	last, id := r.owned.end.last(), r.owned.Identity()
	r.identity = id
	clear(r.suspect)
	clear(r.refused) // By the end of this stream, those hosts may have been repaired.
	r.received.Store(uint64(last.End))
	r.flushed.Store(uint64(last.End))
	r.update(func(s *ReceiverStats) {
		s.State, s.Server, s.Timeline, s.Problem = Streaming, c.host.address, last.Timeline, ""
		s.Streams++
	})
	r.logger.Info("streaming", "server", c.host.address, "timeline", last.Timeline, "from", last.End)
	for _, h := range r.hosts {
		if h.address != c.host.address {
			background.Go(func() { r.keepStandbySlot(ctx, h, id) })
		}
	}
	background.Go(func() {
		if err := resuming.binding.insist(ctx); err != nil {
			cancel(err)
		}
	})
	if !r.config.Asynchronous {
		background.Go(func() { r.watchProtection(ctx, c.host) })
	}

	relay := &relay{Receiver: r, log: r.owned, stream: stream, extent: last}
	defer everyTick(func() {
		if err := relay.tick(); err != nil {
			cancel(err)
		}
	})()
	if err = relay.run(ctx); ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return fmt.Errorf("%s: %w", c.host.address, err)
}

// resume starts a stream that continues the log.
func (r *Receiver) resume(ctx context.Context, resuming *resumption) (_ *walStream, err error) {
	c := resuming.conn
	r.resuming.Store(true)
	defer r.resuming.Store(false)
	// If the end cannot be read, the receiver keeps the log. Another open would not help.
	if r.owned.reader == nil {
		if err := r.owned.findEnd(ctx); err != nil {
			return nil, err
		}
	}
	if err := r.owned.sync(ctx); err != nil {
		return nil, err
	}
	// Ask the server after the takeover. An earlier answer could be behind the log, because the
	// previous receiver may have appended since.
	if resuming.server, err = c.identify(ctx); err != nil {
		return nil, err
	}
	next, err := resuming.plan(ctx)
	if err == nil {
		err = resuming.binding.bind(ctx)
	}
	if isRefusal(err) && r.owned.Identity() != (Identity{}) { // A catalog needs an identity.
		// A fenced receiver has an outdated view of the log, so its refusal would mean nothing.
		err = cmp.Or(r.owned.commitCatalog(ctx, resuming.refusal(ctx)), err)
	}
	if err != nil {
		return nil, err
	}
	next.Scope = c.scope(ctx, r.config.Slot)
	// The catalog commits first. Otherwise a fenced receiver could occupy the slot.
	if err := r.owned.commitCatalog(ctx, next); err != nil {
		return nil, err
	}
	r.owned.recent = resuming.overlap
	span, _ := resuming.lineage.Find(next.last().Timeline)
	stream, err := resuming.open(ctx, c, r.config.Slot, next.last().End, span.End)
	switch sqlState(err) {
	case stateInUse:
		if cause := r.freeSlot(ctx, c.host); cause != nil {
			return nil, fmt.Errorf("%w; cannot disconnect that process: %w", err, cause)
		}
		return nil, errSlotFreed
	case stateBadSlot: // The server has invalidated the slot. The next attempt creates a new one.
		if other, cause := c.host.connect(ctx, modePhysical, toolName); cause == nil {
			defer other.close()
			return nil, errors.Join(err, other.dropSlot(ctx, r.config.Slot))
		}
	}
	if err != nil {
		return nil, err
	}
	// A move disconnects the slot's user after it has changed the binding. So a receiver that has
	// the slot, and still finds its own log there, cannot outlast a move.
	if err := resuming.binding.look(ctx); err != nil {
		stream.close()
		return nil, err
	}
	return stream, nil
}

func (r *Receiver) keepStandbySlot(ctx context.Context, h host, id Identity) {
	for pause := time.Duration(0); retry.Sleep(ctx, pause) == nil; pause = standbySlotsEvery {
		err := advanceStandbySlot(ctx, h, id, r.config.Slot, LSN(r.flushed.Load()))
		if err != nil && ctx.Err() == nil {
			r.logger.Repeat(slog.LevelWarn, h.address, "cannot advance the slot on a standby", "error", err)
		}
	}
}

// relay moves WAL from a stream to the log. One goroutine receives, appends, waits and confirms, so
// a commit needs no handoff between threads. A second goroutine calls tick.
type relay struct {
	*Receiver
	log    *appender
	stream *walStream
	extent extent // maps the log's positions to LSNs

	// steps is odd while run waits for the server, and increases with each message.
	steps atomic.Uint64
	// Only tick uses these fields. It counts ticks instead of time, so that a stall of this process
	// is not blamed on the server.
	lastSteps    uint64
	lastFlushed  uint64
	silentTicks  int
	stalledTicks int

	sending sync.Mutex // keeps status updates whole and in order
}

// run waits for the quorum whenever the server has nothing more to send. It uses no timer. WAL that
// arrives during the wait forms the next chunk. A backlog is appended without waiting.
func (r *relay) run(ctx context.Context) error {
	record := make([]byte, chunkHeaderBytes, 16<<10)
	next := r.extent.End
	var serverEnd LSN
	var sent int64
	for mustReply := false; ; {
		r.steps.Add(1)
		m, failure := r.stream.receive()
		r.steps.Add(1)
		if len(m.wal) > 0 {
			record = append(record, m.wal...)
			next, serverEnd, sent = next+LSN(len(m.wal)), m.serverEnd, m.sent
			r.received.Store(uint64(next))
		}
		mustReply = mustReply || m.wantsReply
		more := failure == nil && r.stream.buffered()
		if more && len(record) < chunkBytes {
			continue
		}
		if len(record) > chunkHeaderBytes {
			if err := r.log.appendChunk(ctx, record, sent); err != nil {
				return err
			}
			record = record[:chunkHeaderBytes]
		}
		if failure != nil {
			return failure
		}
		if !more && next >= serverEnd {
			if err := r.log.sync(ctx); err != nil {
				return err
			}
		}
		if mustReply || uint64(r.durable()) > r.flushed.Load() {
			if err := r.confirm(noReply); err != nil {
				return err
			}
			mustReply = false
		}
	}
}

// durable returns the end of the WAL that a quorum has on disk. Confirming any more would let the
// server acknowledge commits that can still be lost.
func (r *relay) durable() LSN {
	return r.extent.Start + LSN(r.log.writer.CommittedPosition()-r.extent.Position)
}

func (r *relay) confirm(reply replyRequest) error {
	r.sending.Lock()
	defer r.sending.Unlock()
	durable := r.durable()
	r.flushed.Store(uint64(durable))
	return r.stream.sendStatus(durable, reply)
}

// tick keeps the connection alive, even while the log has no quorum. It allows a heartbeat only if
// the server responds, so that a receiver that is cut off from the server gets replaced.
func (r *relay) tick() error {
	if err := r.log.writer.Err(); err != nil {
		return err
	}
	steps := r.steps.Load()
	reply := noReply
	if steps%2 == 1 {
		reply = pleaseReply
	}
	if reply == pleaseReply && steps == r.lastSteps {
		r.silentTicks++
	} else {
		r.lastSteps, r.silentTicks = steps, 0
		r.responded.Store(true)
	}
	if time.Duration(r.silentTicks)*tickEvery >= serverTimeout {
		return fmt.Errorf("the server has not responded for %v", serverTimeout)
	}
	r.watchProgress()
	// This deadline also covers the writes of run, which therefore needs no timer of its own.
	if err := r.stream.socket.SetWriteDeadline(time.Now().Add(serverTimeout)); err != nil {
		return err
	}
	return r.confirm(reply)
}

// watchProgress reports WAL that the nodes have not confirmed for stalledAfter. The appender
// reports the cause when its own wait times out.
func (r *relay) watchProgress() {
	switch flushed := r.flushed.Load(); {
	case flushed != r.lastFlushed:
		r.lastFlushed, r.stalledTicks = flushed, 0
		r.failing.Store(false)
		r.update(func(s *ReceiverStats) { s.Problem = "" })
	case r.received.Load() <= flushed || r.silentTicks > 0:
		r.stalledTicks = 0
	default:
		if r.stalledTicks++; time.Duration(r.stalledTicks)*tickEvery == stalledAfter {
			r.failing.Store(true)
			r.update(func(s *ReceiverStats) { s.Problem = cmp.Or(s.Problem, stalledProblem) })
			r.warn(stalledProblem, "for", stalledAfter)
		}
	}
}
