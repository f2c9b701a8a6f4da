package transport

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// renewAfter is the age from which Renew repeats a subscription's request.
	renewAfter = protocol.SubscriptionLife / 4
	// pollFor is how long a source offers no subscription after one has failed.
	pollFor = 2000 * protocol.Millisecond
	// maxQueuedBytes bounds the pushes that wait for one follower.
	maxQueuedBytes = 1 << 20
	// queuedOverhead is what a push, and each of its records, counts for beyond the payloads.
	queuedOverhead = 128
)

// Subscription receives what a node pushes of one log. It also gets the pushes for the client's
// other subscriptions to that log and node. It is for one goroutine.
//
// All subscriptions at a node use one stream to its well-known port, which passes them on to the
// logs' shards. They therefore need no UDP, and outlast a handover between shards.
type Subscription struct {
	source *Source
	stream *stream
	on     ring.Addr // the stream's connection when the subscription began
	wake   protocol.LSN
	ready  chan struct{}

	sentAt  protocol.Time // of the last request
	heardAt atomic.Int64  // when the last push came

	mu       sync.Mutex
	queue    []*protocol.ReadReply
	bytes    int
	declined bool
}

// Subscribe asks for the records that become committed from now on. If wake is not zero, it asks
// only for the node's state once its watermark has reached that LSN. It returns nil if the caller
// must poll instead. Otherwise the caller must call Renew every second, and Close.
func (s *Source) Subscribe(wake protocol.LSN) *Subscription {
	t, at := s.transport, s.locate()
	if at == nil || int64(t.Now()) < s.pollUntil.Load() {
		return nil
	}
	stream, on, ok := s.stream(at.addr.Port())
	if !ok {
		return nil
	}
	sub := &Subscription{source: s, stream: stream, on: on, wake: wake, ready: make(chan struct{}, 1)}
	t.readers.mu.Lock()
	t.readers.subscriptions[s.log] = append(slices.Clone(t.readers.subscriptions[s.log]), sub)
	t.readers.mu.Unlock()
	t.receiver.listening.Add(1)
	t.BeginWait()
	if !sub.request() {
		sub.Close()
		return nil
	}
	return sub
}

func (s *Subscription) request() bool {
	t := s.source.transport
	t.readers.sending.Lock()
	defer t.readers.sending.Unlock()
	s.sentAt = t.Now()
	return s.send(protocol.SubscribeReq)
}

func (s *Subscription) send(req uint64) bool {
	at := s.source.locate()
	return at != nil && s.stream.open.Load().http == at.http &&
		s.source.send(at, at.addr.Port(), s.on, &protocol.Read{Log: s.source.log, Req: req, To: s.wake})
}

// Source returns the source of the subscription.
func (s *Subscription) Source() *Source { return s.source }

// Renew keeps the subscription alive. It returns false if it has ended.
func (s *Subscription) Renew() bool {
	t := s.source.transport
	now := t.Now()
	switch {
	case !t.socket.Alive(s.on):
		return false
	case now-s.sentAt < renewAfter:
		return true
	case s.heardAt.Load() >= int64(s.sentAt):
		return s.request()
	}
	// The node hangs or refuses the request, or the connection stands still.
	s.source.pollUntil.Store(int64(now + pollFor))
	if s.stream.heardAt.Load() <= int64(s.sentAt) {
		t.socket.Detach(s.on)
	}
	return false
}

// add queues a push. If the follower is too far behind, it drops the earlier ones. The last push
// tells the follower how far it must read.
func (s *Subscription) add(now protocol.Time, push *protocol.ReadReply) {
	s.heardAt.Store(int64(now))
	s.stream.heardAt.Store(int64(now))
	size := queuedOverhead * (1 + len(push.Records) + len(push.Uncommitted) + len(push.Damaged))
	for i := range push.Records {
		size += len(push.Records[i].Data)
	}
	s.mu.Lock()
	if s.bytes+size > maxQueuedBytes {
		clear(s.queue)
		s.queue, s.bytes = s.queue[:0], 0
	}
	s.queue = append(s.queue, push)
	s.bytes += size
	if push.Req != protocol.PushReq {
		s.declined = true
		s.source.pollUntil.Store(int64(now + pollFor))
	}
	s.mu.Unlock()
	select {
	case s.ready <- struct{}{}:
	default:
	}
}

// Ready returns a channel that gets a value when there is something to take.
func (s *Subscription) Ready() <-chan struct{} { return s.ready }

// Take returns the pushes that have arrived, oldest first. It keeps the memory of its argument,
// which is nil or an earlier result. If the node has declined the subscription, accepted is false.
func (s *Subscription) Take(spare []*protocol.ReadReply) (pushes []*protocol.ReadReply, accepted bool) {
	clear(spare)
	s.mu.Lock()
	defer s.mu.Unlock()
	pushes, s.queue, s.bytes = s.queue, spare[:0], 0
	return pushes, !s.declined
}

// Close ends the subscription. Call it once.
func (s *Subscription) Close() {
	t, log := s.source.transport, s.source.log
	t.EndWait()
	t.receiver.listening.Add(-1)
	t.readers.sending.Lock()
	defer t.readers.sending.Unlock()
	t.readers.mu.Lock()
	rest := slices.DeleteFunc(slices.Clone(t.readers.subscriptions[log]), func(o *Subscription) bool { return o == s })
	t.readers.subscriptions[log] = rest
	if len(rest) == 0 {
		delete(t.readers.subscriptions, log)
	}
	t.readers.mu.Unlock()
	shares := func(o *Subscription) bool { return o.on == s.on && o.wake == 0 }
	if s.wake == 0 && !slices.ContainsFunc(rest, shares) && t.socket.Alive(s.on) {
		s.send(protocol.UnsubscribeReq) // if that fails, the subscription expires
	}
}
