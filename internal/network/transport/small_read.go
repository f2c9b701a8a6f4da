package transport

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A read of one record takes the paths of an append. It goes in a datagram, on a stream if the
// record is too large for that or datagrams go unanswered, and otherwise by HTTP. Nothing is sent
// again, because HTTP is the second attempt.

const (
	// A path that brought no reply is avoided for a time, which doubles from firstAvoidance up to
	// longestAvoidance while it stays silent.
	firstAvoidance   = 100 * protocol.Millisecond
	longestAvoidance = 30_000 * protocol.Millisecond
	// replyOverhead is more than a node needs of a datagram beside the payload of one record.
	replyOverhead = 400
)

// readPath holds what small reads have learned about one path to a node.
type readPath struct{ avoidUntil, avoidance atomic.Int64 }

func (p *readPath) usable(now protocol.Time) bool { return int64(now) >= p.avoidUntil.Load() }

func (p *readPath) missed(now protocol.Time) {
	if !p.usable(now) {
		return // concurrent reads count once
	}
	avoidance := min(max(2*protocol.Time(p.avoidance.Load()), firstAvoidance), longestAvoidance)
	p.avoidance.Store(int64(avoidance))
	p.avoidUntil.Store(int64(now + avoidance))
}

// smallRead is a read that waits for its reply. The table's lock guards reply and port until the
// read has left the table.
type smallRead struct {
	request protocol.Read
	source  *Source
	reply   *protocol.ReadReply
	port    uint16
	ready   chan struct{} // has a value once there is a reply
	timer   *time.Timer
}

// smallReads keeps their channels and timers for reuse.
type smallReads struct{ sync.Pool }

func (p *smallReads) get() *smallRead {
	if r, ok := p.Get().(*smallRead); ok {
		return r
	}
	return &smallRead{ready: make(chan struct{}, 1)}
}

// answer passes a reply to the read that waits for it, if there is one.
func (t *readerTable) answer(reply *protocol.ReadReply, port uint16) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.reads[reply.Req]
	if r != nil && r.reply == nil && reply.Log == r.source.log && reply.Incarnation == r.source.incarnation {
		r.reply, r.port = reply, port
		r.ready <- struct{}{}
	}
}

// Read asks for record x. It returns nil if the record is too large, or if no reply comes in time.
func (s *Source) Read(ctx context.Context, x protocol.LSN, patience time.Duration) *protocol.ReadReply {
	n, at, now := s.node, s.locate(), s.transport.Now()
	if at == nil || ctx.Err() != nil {
		return nil
	}
	port := uint16(s.port.Load())
	if port == 0 {
		port = at.addr.Port()
	}
	streams := n.streamedReads.usable(now)
	prefersStream := streams && s.large.Load()
	if !prefersStream && n.datagramReads.usable(now) && !n.path.blocksUDP() {
		reply := s.readBy(ctx, &n.datagramReads, at, port, at.addr.WithPort(port), x, patience)
		if reply == nil || !omits(reply, x) {
			return reply
		}
	}
	if !streams {
		return nil
	}
	_, to, open := s.stream(port)
	if !open {
		s.large.Store(false)
		return nil
	}
	reply := s.readBy(ctx, &n.streamedReads, at, port, to, x, patience)
	if reply == nil || omits(reply, x) {
		return nil
	}
	s.large.Store(len(reply.Records) > 0 && len(reply.Records[0].Data)+replyOverhead > at.limit)
	return reply
}

// omits reports whether the node has left record x out of a reply because of its size.
func omits(reply *protocol.ReadReply, x protocol.LSN) bool {
	return reply.CLSN >= x && reply.Through < x
}

// readBy sends a read by one path, and waits for its reply. A lone caller receives it itself.
func (s *Source) readBy(
	ctx context.Context, path *readPath, at *location, port uint16, to ring.Addr, x protocol.LSN,
	patience time.Duration,
) *protocol.ReadReply {
	t, table := s.transport, &s.transport.readers
	r := t.smallReads.get()
	table.mu.Lock()
	table.lastReq++
	r.source, r.request = s, protocol.Read{Log: s.log, Req: table.lastReq, From: x, To: x}
	table.reads[r.request.Req] = r
	table.mu.Unlock()

	sent := s.send(at, port, to, &r.request)
	if sent && !t.ReceiveUntil(func() bool { return len(r.ready) > 0 }) {
		r.wait(ctx, patience)
		t.EndWait()
	}

	table.mu.Lock()
	delete(table.reads, r.request.Req)
	table.mu.Unlock()
	reply := r.reply
	switch {
	case reply != nil:
		s.port.Store(uint32(r.port))
		path.avoidance.Store(0)
	case sent && ctx.Err() == nil:
		s.port.Store(0) // a restart may have changed it
		path.missed(t.Now())
	}
	if len(r.ready) > 0 {
		<-r.ready
	}
	r.source, r.reply = nil, nil
	t.smallReads.Put(r)
	return reply
}

func (r *smallRead) wait(ctx context.Context, patience time.Duration) {
	if r.timer == nil {
		r.timer = time.NewTimer(patience)
	} else {
		r.timer.Reset(patience)
	}
	defer r.timer.Stop()
	select {
	case <-r.ready:
	case <-r.timer.C:
	case <-ctx.Done():
	}
}
