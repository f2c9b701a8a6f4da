package kafka

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/access"
	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/internal/auth"
)

const (
	maxConnections = 10_000
	maxInFlight    = 64
	// smallRequest is the limit before a login, and the size that needs no share of requestMemory.
	smallRequest = 16 << 10
	// patience limits a login, the transfer of a request or a reply, and most work.
	patience  = 30 * time.Second
	idleAfter = 10 * time.Minute
)

func (g *gateway) accept(l net.Listener) {
	var all sync.WaitGroup
	defer all.Wait()
	for g.ctx.Err() == nil {
		socket, err := l.Accept()
		if err != nil {
			g.warn("cannot accept a connection", err)
			catalog.Pause(g.ctx, 100*time.Millisecond)
			continue
		}
		all.Go(func() {
			defer g.counters.connections.Add(-1)
			if g.counters.connections.Add(1) <= maxConnections {
				g.serve(socket)
			}
			_ = socket.Close() // all replies are written
		})
	}
}

// conn reads requests in one goroutine, and replies in another, in their order. So further batches
// are appended while the first waits for its commit.
type conn struct {
	*gateway
	socket  net.Conn
	in      *bufio.Reader
	replies chan *call
	loginBy time.Time

	// Only the reading goroutine uses these.
	login     *access.User
	mechanism string
}

// call is one request.
type call struct {
	*conn
	request
	ctx  context.Context // ends with the connection
	user *access.User
	size int64
	// finish returns the reply, or nil if there is none.
	finish    func() kmsg.Response
	cleanups  []func()
	hangUp    bool // after the reply
	confirmed map[*catalog.Session]error
}

var buffers = sync.Pool{New: func() any { return new([]byte) }}

func (g *gateway) serve(socket net.Conn) {
	ctx, cancel := context.WithCancel(*g.online.Load())
	defer cancel()
	context.AfterFunc(ctx, func() { _ = socket.Close() })
	c := &conn{gateway: g, socket: socket, in: bufio.NewReader(socket), replies: make(chan *call, maxInFlight),
		loginBy: time.Now().Add(patience)}
	go func() {
		defer close(c.replies)
		defer cancel()
		for ctx.Err() == nil {
			next := &call{conn: c, ctx: ctx}
			if err := next.begin(); err != nil {
				if next.cleanUp(); errors.Is(err, errRefused) {
					g.counters.refused.Add(1)
					g.warn("closed a connection", fmt.Errorf("%v: %w", socket.RemoteAddr(), err))
				}
				return
			}
			c.replies <- next
		}
	}()
	for next := range c.replies {
		if next.reply() != nil || next.hangUp {
			cancel()
		}
		next.cleanUp()
	}
}

func (c *call) cleanUp() {
	for _, f := range c.cleanups {
		f()
	}
	c.cleanups = nil
}

// read returns the next request's bytes, which are valid until cleanUp.
func (c *call) read() ([]byte, error) {
	anonymous, deadline := c.guard != nil && c.login == nil, time.Now().Add(idleAfter)
	if anonymous {
		deadline = c.loginBy
	}
	_ = c.socket.SetReadDeadline(deadline) // if it is closed, the read says so
	start, err := c.in.Peek(6)
	if _, plain := errors.AsType[tls.RecordHeaderError](err); plain {
		return nil, fmt.Errorf("%w: the client must use TLS", errRefused)
	} else if err != nil {
		return nil, err
	}
	size := int64(binary.BigEndian.Uint32(start))
	if err := checkSize(size, kmsg.Key(binary.BigEndian.Uint16(start[4:])), anonymous); err != nil {
		return nil, err
	}
	buffer := new([]byte)
	if size > smallRequest {
		user := c.login
		if !c.requestMemory.Try(user, size) && !c.requestMemory.Take(c.limited(c.ctx, 2*patience), user, size) {
			return nil, fmt.Errorf("%w: other requests have taken all memory", errRefused)
		}
		buffer = buffers.Get().(*[]byte)
		c.cleanups = append(c.cleanups, func() { buffers.Put(buffer); c.requestMemory.Return(user, size) })
		_ = c.socket.SetReadDeadline(time.Now().Add(patience))
	}
	*buffer = slices.Grow((*buffer)[:0], int(4+size))[:4+size]
	_, err = io.ReadFull(c.in, *buffer)
	return (*buffer)[4:], err
}

func (c *call) begin() error {
	frame, err := c.read()
	if err != nil {
		return err
	}
	if c.request, err = parse(frame, &c.decoding); err != nil {
		return err
	}
	a := apis[kmsg.Key(c.body.Key())]
	if c.guard != nil && !a.beforeLogin {
		if c.login == nil {
			return fmt.Errorf("%w: the client must log in by SASL, with a token", errRefused)
		} else if c.login, err = c.login.Recheck(); err != nil {
			return fmt.Errorf("%w: %w", errRefused, err)
		}
	}
	c.counters.requests[c.body.Key()].Add(1)
	c.user, c.size = c.login, int64(len(frame))
	c.finish = a.begin(c)
	return nil
}

func (c *call) reply() error {
	response := c.finish()
	if response == nil {
		return nil
	}
	buffer := buffers.Get().(*[]byte)
	defer buffers.Put(buffer)
	b := binary.BigEndian.AppendUint64((*buffer)[:0], uint64(uint32(c.correlation)))
	if response.SetVersion(c.body.GetVersion()); response.IsFlexible() && response.Key() != kmsg.ApiVersions.Int16() {
		b = append(b, 0)
	}
	*buffer = response.AppendTo(b)
	binary.BigEndian.PutUint32(*buffer, uint32(len(*buffer)-4))
	_ = c.socket.SetWriteDeadline(time.Now().Add(patience)) // if it is closed, the write says so
	_, err := c.socket.Write(*buffer)
	return err
}

// limited returns a context that ends with the call at the latest.
func (c *call) limited(parent context.Context, limit time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(parent, limit)
	c.cleanups = append(c.cleanups, cancel)
	return ctx
}

// afford waits until the tenant has paid off its debts of some kinds, and returns false if ctx ends
// first. A client that ignored a throttle in the reply, or connected again, would escape.
func (c *call) afford(ctx context.Context, kinds auth.Rates) bool {
	for wait := c.user.Debt(kinds); wait > 0 && ctx.Err() == nil; wait = c.user.Debt(kinds) {
		began := time.Now()
		catalog.Pause(ctx, min(wait, time.Second)) // the quota may be raised
		c.counters.throttled.Add(int64(time.Since(began)))
	}
	return ctx.Err() == nil
}

// pay is for work whose cost is known before.
func (c *call) pay(cost auth.Rates) error {
	if !c.afford(c.limited(c.ctx, patience/2), cost) {
		return errQuota
	}
	c.user.Charge(cost)
	return nil
}

var errQuota = fmt.Errorf("%w The tenant has used up its quota", kerr.RequestTimedOut)

// confirm proves that a session was alive after this request arrived, with one commit for the whole
// call.
func (c *call) confirm(s *catalog.Session) bool {
	if _, done := c.confirmed[s]; !done {
		c.confirmed = map[*catalog.Session]error{s: s.Confirm(c.ctx)}
	}
	return c.confirmed[s] == nil
}
