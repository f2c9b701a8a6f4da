package transport

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Handler drives one state machine. Its methods may be called concurrently and must not block. They
// add their messages to the outbox, and the transport sends them.
type Handler interface {
	// OnAck applies an acknowledgement, which is valid only during the call.
	OnAck(now protocol.Time, h wire.Header, a *protocol.Ack)
	// OnReply applies any other reply. Unless the "whole" flag is set, the node may have shortened
	// the reply's lists to fit a datagram.
	OnReply(now protocol.Time, h wire.Header, m protocol.Reply, whole bool)
	// Advance is called after one or more replies have been applied. It wakes waiters and sends the
	// messages that are due.
	Advance(now protocol.Time, out *Outbox)
	// Tick is called when the endpoint's timer expires.
	Tick(now protocol.Time, out *Outbox)
	// Flush sends the messages that the handler held back because Endpoint.Defer returned true.
	Flush(now protocol.Time, out *Outbox)
	// OnLookup reports that a node's metadata record was read.
	OnLookup(l Lookup)
	// Closed reports that the transport is closing.
	Closed()
}

// Endpoint connects a Handler to the replies of its log and to a timer.
type Endpoint struct {
	transport *Transport
	log       protocol.LogID
	handler   Handler
	timer     timer
	touched   bool // it is in receiver.touched; only the receiver uses this field

	quorum       atomic.Pointer[quorum]
	isDeferred   atomic.Bool // it is in the transport's deferredSet
	nextDeferred *Endpoint
	claimant     Claimant // not nil while it is in the transport's roomQueue, whose lock guards it
}

// NewEndpoint returns an endpoint for h. The endpoint receives nothing until Register is called.
func (t *Transport) NewEndpoint(log protocol.LogID, h Handler) *Endpoint {
	return &Endpoint{transport: t, log: log, handler: h, timer: timer{index: -1, fire: h.Tick}}
}

// Handler returns the endpoint's handler.
func (e *Endpoint) Handler() Handler { return e.handler }

// Register starts the delivery of replies.
func (e *Endpoint) Register() { e.transport.routes.add(e) }

// Unregister stops replies and the timer. The handler may still get calls that were already due.
func (e *Endpoint) Unregister() {
	e.transport.routes.remove(e)
	e.transport.timers.stop(&e.timer)
}

// Arm schedules a call to Tick at the given time. If a call is already scheduled for an earlier
// time, that time is kept.
func (e *Endpoint) Arm(at protocol.Time) { e.transport.arm(&e.timer, at) }

// Endpoints returns all registered endpoints.
func (t *Transport) Endpoints() []*Endpoint { return t.routes.all() }

// EndpointsOf returns the registered endpoints of one log. The caller must not change the slice.
func (t *Transport) EndpointsOf(log protocol.LogID) []*Endpoint { return t.routes.get(log) }

// routeTable finds the endpoints of a log. A log has several endpoints while an open fences a
// writer of the same client. Each handler ignores the replies of other epochs.
type routeTable struct {
	mu    sync.RWMutex
	byLog map[protocol.LogID][]*Endpoint // slices are replaced, never changed
}

func (t *routeTable) get(log protocol.LogID) []*Endpoint {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.byLog[log]
}

func (t *routeTable) empty() bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return len(t.byLog) == 0
}

func (t *routeTable) add(e *Endpoint) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byLog == nil {
		t.byLog = make(map[protocol.LogID][]*Endpoint)
	}
	t.byLog[e.log] = append(slices.Clone(t.byLog[e.log]), e)
}

func (t *routeTable) remove(e *Endpoint) {
	t.mu.Lock()
	defer t.mu.Unlock()
	rest := slices.DeleteFunc(slices.Clone(t.byLog[e.log]), func(x *Endpoint) bool { return x == e })
	if len(rest) == 0 {
		delete(t.byLog, e.log)
		return
	}
	t.byLog[e.log] = rest
}

func (t *routeTable) all() (all []*Endpoint) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, endpoints := range t.byLog {
		all = append(all, endpoints...)
	}
	return all
}
