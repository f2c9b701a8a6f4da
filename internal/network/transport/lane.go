package transport

import (
	"sync"
	"sync/atomic"

	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/protocol"
)

// This file decides when the messages of different logs wait for each other.
//
// A packet costs a system call and a wake-up at both ends, whatever it contains. A shard that is
// writing a batch cannot read packets anyway. So a writer keeps its messages back while its shards
// are busy with other logs of this client. The next reply releases the messages of all such
// writers, and they leave together.
//
// Being busy is a state of the shard, not of a log. Any reply from the shard ends that state, even
// a refusal, so a log that cannot commit delays no other log. A dead node always looks busy, so a
// writer waits only when too few of its shards are idle to form a write quorum.

const (
	// busyAfter is the number of unanswered sends that make a lane busy. Consecutive sends of one
	// log count once, because the protocol's writer already batches those.
	busyAfter = 2
	// maxDefer limits the wait for a reply, which may be slow or lost.
	maxDefer = protocol.Millisecond
	// stalledAfter is how long the stream for bundles may be silent before datagrams replace it.
	stalledAfter = 20 * protocol.Millisecond
)

// laneKey identifies a shard by the two fields that every reply has in its header.
type laneKey struct {
	incarnation protocol.Incarnation
	port        uint16
}

// lane is the client's path to one shard of one node. All logs on that shard share it.
type lane struct {
	laneKey
	node *Node

	unanswered atomic.Int32  // sends since the last reply
	lastLog    atomic.Uint64 // the log of the last send; 0 if there were several

	credit   atomic.Int64 // from the shard's latest ack, or 0; see credit.go
	creditAt atomic.Int64 // when an ack last carried one
	load     atomic.Int64 // the sum of the charges of its logs
	pulse    pulse

	// Bundles of small messages have their own stream, so they never queue behind large records.
	// streamed.go describes the other two.
	bundles, light, bulk stream
	bundleSent           atomic.Int64 // time of the first bundle since that stream's last reply, or 0
	// Records for readers have a stream of their own, so that acks never queue behind them.
	reads stream
}

// sent counts one send. The log argument is zero if the send carried messages of several logs.
func (l *lane) sent(log protocol.LogID) {
	if log == 0 || l.lastLog.Load() != uint64(log) {
		l.lastLog.Store(uint64(log))
		l.unanswered.Add(1)
	}
}

func (l *lane) replied(now protocol.Time, from ring.Addr) {
	l.unanswered.Store(0)
	switch {
	case !from.IsStream():
		l.node.path.datagramArrived()
	case l.light.is(from):
		l.light.heardAt.Store(int64(now))
	case l.bulk.is(from):
		l.bulk.heardAt.Store(int64(now))
	case l.bundles.is(from):
		l.bundleSent.Store(0)
	}
}

// bundleStream returns the lane's stream for bundles, if it is open and delivers replies.
func (t *Transport) bundleStream(l *lane) (ring.Addr, bool) {
	to, ok := t.openStream(l, &l.bundles)
	if !ok {
		l.bundleSent.Store(0)
		return to, false
	}
	now := t.Now()
	since := protocol.Time(l.bundleSent.Load())
	switch {
	case since == 0:
		l.bundleSent.Store(int64(now))
	case now-since > lookupAfter:
		t.socket.Detach(to) // the reply may never come; start again with a new connection
		return to, false
	case now-since > stalledAfter:
		return to, false
	}
	return to, true
}

type laneTable struct {
	mu     sync.RWMutex
	byKey  map[laneKey]*lane
	shared atomic.Uint64
}

func (t *laneTable) find(key laneKey) *lane {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.byKey[key]
}

func (t *laneTable) findOrAdd(key laneKey, n *Node) *lane {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byKey == nil {
		t.byKey = make(map[laneKey]*lane)
	}
	if t.byKey[key] == nil {
		t.byKey[key] = &lane{laneKey: key, node: n}
	}
	return t.byKey[key]
}

// quorum holds a writer's peers and how many of them must acknowledge an append.
type quorum struct {
	peers []*Peer
	size  int
}

// SetQuorum sets how many of the given peers must reply to the endpoint's appends.
func (e *Endpoint) SetQuorum(peers []*Peer, size int) { e.quorum.Store(&quorum{peers, size}) }

// busy reports whether an append would have to wait at a shard before it could commit.
func (e *Endpoint) busy() bool {
	q := e.quorum.Load()
	idle, known := 0, false
	for _, p := range q.peers {
		if l := p.lane.Load(); l != nil {
			if l.unanswered.Load() < busyAfter {
				idle++
			} else {
				known = true
			}
		}
	}
	return known && idle < q.size
}

// Defer reports whether the handler should hold back its messages. If so, the transport calls Flush
// when the shards reply, or after about a millisecond. SetQuorum must have been called.
func (e *Endpoint) Defer(now protocol.Time) bool {
	if !e.busy() {
		return false
	}
	if e.isDeferred.Load() || e.isDeferred.Swap(true) {
		return true
	}
	e.transport.addDeferred(now, e, e)
	return e.busy() // a reply that came in between did not find the endpoint in the set
}

// deferredSet holds the endpoints that wait for Flush. It is a lock-free stack, so busy writers
// share no lock.
type deferredSet struct {
	top   atomic.Pointer[Endpoint]
	armed atomic.Bool
	timer timer
}

// addDeferred pushes a chain of endpoints. It reads the armed flag after the push, and flushAll
// clears that flag before it empties the stack. If either order were reversed, an endpoint could be
// left without a timer.
func (t *Transport) addDeferred(now protocol.Time, first, last *Endpoint) {
	d := &t.deferred
	for {
		last.nextDeferred = d.top.Load()
		if d.top.CompareAndSwap(last.nextDeferred, first) {
			break
		}
	}
	if !d.armed.Load() && !d.armed.Swap(true) {
		t.arm(&d.timer, now+maxDefer)
	}
}

// flushReady flushes the deferred endpoints whose shards have replied.
func (t *Transport) flushReady(now protocol.Time, out *Outbox) {
	if t.deferred.top.Load() == nil {
		return
	}
	// Pick out all ready endpoints before sending anything. Each send makes lanes busy again, so
	// the endpoints at the end of the list would otherwise starve.
	var ready, waiting, lastWaiting, next *Endpoint
	for e := t.deferred.top.Swap(nil); e != nil; e = next {
		next = e.nextDeferred
		if !e.busy() {
			e.nextDeferred, ready = ready, e
			continue
		}
		if waiting == nil {
			lastWaiting = e
		}
		e.nextDeferred, waiting = waiting, e
	}
	if waiting != nil {
		t.addDeferred(now, waiting, lastWaiting)
	}
	t.flush(now, ready, out)
}

// flushAll flushes all deferred endpoints when maxDefer has passed.
func (t *Transport) flushAll(now protocol.Time, out *Outbox) {
	t.deferred.armed.Store(false)
	t.flush(now, t.deferred.top.Swap(nil), out)
}

func (t *Transport) flush(now protocol.Time, chain *Endpoint, out *Outbox) {
	for chain != nil {
		e := chain
		chain, e.nextDeferred = e.nextDeferred, nil
		// Clear the mark first. Otherwise a message deferred just after Flush would never be sent.
		e.isDeferred.Store(false)
		e.handler.Flush(now, out)
		t.sendIfFull(out)
	}
}
