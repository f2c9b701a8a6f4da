package transport

import (
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

// receiver is a role that one goroutine holds at a time. The holder reads the socket, applies the
// replies and fires the timers. It does no other I/O and calls no user code. The holder is:
//
//	a caller of Sync or OpenWriter   while nobody else waits, for at most receiveFor
//	the background goroutine         while others wait, or when no caller has come for standbyFor
//
// Waking one goroutine from another costs two thread switches and two system calls. That is half of
// the client's time for an append, so a lone caller reads its own replies. Meanwhile the background
// goroutine stands by without blocking in the kernel, because interrupting a blocked system call
// would cost as much as such a wake-up.
//
// A waiter increments the "waiting" counter before it tries to acquire the role. The holder
// releases the role before it reads that counter. Either the waiter finds the role free or the
// holder sees the waiter, so no wake-up is lost.
type receiver struct {
	waiting                     atomic.Int32  // goroutines that wait for replies without holding the role
	patient                     atomic.Int32  // those of them that wait for room
	listening                   atomic.Int32  // those of them that are subscriptions
	callerSeen                  atomic.Int64  // when a caller last asked for the role, or is expected to
	wake                        chan struct{} // ends the standby
	unreadable, unauthenticated atomic.Uint64

	role    sync.Mutex // guards the fields below
	reader  wire.Reader
	ack     protocol.Ack
	touched []*Endpoint // endpoints that got a reply in this turn
	out     Outbox
	trimmed protocol.Time // when the pool was last trimmed
	yielded protocol.Time // when a receiving caller last yielded to the scheduler
}

const (
	// receiveFor limits how long a caller acts as the receiver. Its last wait may run past the
	// limit, because neither a context nor Close interrupts that wait.
	receiveFor = protocol.Time(ring.RecvWaitTime)
	// standbyFor is the longest time by which standing by can delay a timer, or a reply that nobody
	// is waiting for.
	standbyFor = time.Millisecond
	// yieldEvery is how often a receiving caller yields. Go's scheduler treats a goroutine that
	// never yields as a hog, and takes its processor away during every system call.
	yieldEvery = protocol.Time(5 * time.Millisecond)
	// trimEvery is how often the receiver frees unused buffers, if it is awake.
	trimEvery = protocol.Time(20 * time.Second)
)

// background acts as the receiver when no caller holds the role.
//
// It yields before it sleeps, so the goroutines that it has woken run on the same processor without
// a thread switch.
func (t *Transport) background() {
	r := &t.receiver
	standby := time.NewTimer(standbyFor)
	defer standby.Stop()
	out := Outbox{bundling: true}
	for {
		if !r.role.TryLock() {
			// Fire the timers here, because the holder of the role may block in the kernel past the
			// time when a retransmission is due.
			t.fireTimers(t.Now(), &out)
			t.Send(&out)
			t.standBy(standby)
			continue
		}
		received, err := t.receive()
		r.role.Unlock()
		if err != nil {
			return // closed
		}
		if received {
			runtime.Gosched()
		}
		if r.waiting.Load() == 0 && t.Now()-protocol.Time(r.callerSeen.Load()) < protocol.Time(standbyFor) {
			t.standBy(standby)
			continue
		}
		if !r.role.TryLock() {
			continue
		}
		err = t.sleep(maxSleep)
		r.role.Unlock()
		if err != nil {
			return
		}
	}
}

func (t *Transport) standBy(standby *time.Timer) {
	standby.Reset(standbyFor)
	select {
	case <-standby.C:
	case <-t.receiver.wake:
	case <-t.ctx.Done():
	}
}

func (r *receiver) endStandby() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// BeginWait registers the caller as a waiter, so that replies are received without delay.
func (t *Transport) BeginWait() {
	t.receiver.waiting.Add(1)
	t.receiver.endStandby()
}

// EndWait unregisters a waiter.
func (t *Transport) EndWait() { t.receiver.waiting.Add(-1) }

// BeginPatientWait is like BeginWait for an append that has no room. Its log has much in flight, so
// CPU time matters more than the delay of one reply.
func (t *Transport) BeginPatientWait() {
	t.receiver.patient.Add(1)
	t.BeginWait()
}

// EndPatientWait unregisters such a waiter.
func (t *Transport) EndPatientWait() {
	t.receiver.patient.Add(-1)
	t.EndWait()
}

// ExpectWait puts the background goroutine on standby, because the caller will soon receive replies
// itself.
func (t *Transport) ExpectWait() {
	t.receiver.callerSeen.Store(int64(t.Now() + receiveFor))
	t.socket.Wake()
}

// ReceiveUntil receives replies on the caller's goroutine until the done callback returns true. It
// gives up after about two milliseconds, or at once if another goroutine is already waiting or
// receiving. When it gives up, it returns false and registers the caller as a waiter. In that case,
// the caller must later call EndWait.
func (t *Transport) ReceiveUntil(done func() bool) bool {
	return t.asReceiver(done, func(protocol.Time) error {
		packets, err := t.socket.RecvWait()
		if err == nil {
			t.process(packets)
		}
		return err
	})
}

// PollUntil is like ReceiveUntil, but it also notices HTTP replies at once. That costs one more
// system call for each wait.
func (t *Transport) PollUntil(done func() bool) bool {
	return t.asReceiver(done, func(limit protocol.Time) error {
		if err := t.sleep(limit); err != nil {
			return err
		}
		_, err := t.receive()
		return err
	})
}

func (t *Transport) asReceiver(done func() bool, receive func(limit protocol.Time) error) bool {
	r, now := &t.receiver, t.Now()
	r.callerSeen.Store(int64(now))
	if r.waiting.Add(1) > 1 || !r.role.TryLock() {
		return false
	}
	r.waiting.Add(-1)
	for end := now + receiveFor; now < end && !done() && receive(end-now) == nil; {
		now = t.Now()
	}
	finished := done()
	r.callerSeen.Store(int64(now))
	if !finished {
		r.waiting.Add(1)
	}
	yield := now-r.yielded > yieldEvery
	if yield {
		r.yielded = now
	}
	r.role.Unlock()
	if r.waiting.Load() > 0 {
		r.endStandby()
	}
	if yield {
		runtime.Gosched()
	}
	return finished
}

// sleep waits for a packet or a timer, for no longer than the given limit. The caller holds the
// role.
func (t *Transport) sleep(limit protocol.Time) error {
	timeout := min(t.timers.beginSleep(t.Now()), time.Duration(limit))
	var err error
	if t.dozes() {
		_, err = t.socket.Doze(timeout)
	} else {
		_, err = t.socket.Wait(timeout)
	}
	t.timers.sleepsUntil.Store(0)
	return err
}

// dozes reports whether the receiver should wait through Go's poller, because no commit waits for
// it. A thread that blocks in the kernel keeps its processor until Go's monitor takes that away, so
// the followers of many clients in one program would have to take turns.
func (t *Transport) dozes() bool {
	r := &t.receiver
	patient, listening := r.patient.Load(), r.listening.Load()
	return patient+listening >= r.waiting.Load() && (patient > 0 || listening > 0 && t.routes.empty())
}

// receive processes the packets that have arrived. The caller holds the role.
func (t *Transport) receive() (received bool, err error) {
	packets, err := t.socket.Recv()
	if err != nil {
		return false, err
	}
	t.process(packets)
	return len(packets) > 0, nil
}

// process is one turn of the receiver. All handlers write into the same outbox, so their messages
// share packets. The caller holds the role.
func (t *Transport) process(packets []ring.Packet) {
	now, r := t.Now(), &t.receiver
	r.out.bundling = true
	for i := range packets {
		t.dispatch(now, &packets[i])
	}
	for _, e := range r.touched {
		e.touched = false
		e.handler.Advance(now, &r.out)
		t.sendIfFull(&r.out)
	}
	clear(r.touched)
	r.touched = r.touched[:0]
	t.fireTimers(now, &r.out)
	if len(packets) > 0 {
		t.flushReady(now, &r.out)
	}
	t.Send(&r.out)
	if now-r.trimmed > trimEvery {
		r.trimmed = now
		t.outboxes.trim()
	}
}

func (t *Transport) fireTimers(now protocol.Time, out *Outbox) {
	for tm := t.timers.popExpired(now); tm != nil; tm = t.timers.popExpired(now) {
		tm.fire(now, out)
		t.sendIfFull(out)
	}
}

// dispatch passes the messages of one packet to their handlers. It drops and counts unreadable
// packets, since the network could have lost them too.
func (t *Transport) dispatch(now protocol.Time, packet *ring.Packet) {
	if t.cfg.Plug.IsPulled() {
		return
	}
	r := &t.receiver
	data, from, ok := t.unseal(now, packet)
	if !ok {
		return
	}
	if err := r.reader.Reset(data, t.cluster); err != nil {
		if n := t.nodes.at(packet.From); n != nil {
			n.noteOutcome(err)
		}
		if r.unreadable.Add(1) == 1 {
			t.cfg.Log.Warn("btrlog: dropped a packet that cannot be read; further ones are only counted", "reason", err)
		}
		return
	}
	h := r.reader.Header()
	foreign := from != nil && h.Incarnation != from.Incarnation
	if l := t.lanes.find(laneKey{h.Incarnation, h.ReplyTo}); l != nil && !foreign {
		l.replied(now, packet.From)
	}
	for r.reader.Next() {
		// A reply may name another node's incarnation only to report that the sender is not that
		// incarnation. Otherwise one node could acknowledge on behalf of a whole quorum.
		if foreign && (r.reader.Ack(&r.ack) != nil || r.ack.Status != protocol.StatusWrongIncarnation) {
			r.unauthenticated.Add(1)
			return
		}
		if r.reader.Kind() == protocol.KindReadReply {
			if !t.readers.deliver(now, packet.From, &r.reader) {
				r.unreadable.Add(1)
			}
			continue
		}
		endpoints := t.routes.get(r.reader.Log())
		if len(endpoints) > 0 && !r.apply(now, h, endpoints) {
			r.unreadable.Add(1)
		}
	}
}

// apply passes the reader's current message to endpoints. It reports whether the message is valid.
func (r *receiver) apply(now protocol.Time, h wire.Header, endpoints []*Endpoint) bool {
	var reply protocol.Reply
	if r.reader.Kind() == protocol.KindAck {
		if r.reader.Ack(&r.ack) != nil {
			return false
		}
	} else {
		m, err := r.reader.Message()
		if reply, _ = m.(protocol.Reply); err != nil || reply == nil {
			return false
		}
	}
	for _, e := range endpoints {
		if reply == nil {
			e.handler.OnAck(now, h, &r.ack)
		} else {
			e.handler.OnReply(now, h, reply, false)
		}
		if !e.touched {
			e.touched = true
			r.touched = append(r.touched, e)
		}
	}
	return true
}
