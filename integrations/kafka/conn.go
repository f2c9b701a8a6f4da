package kafka

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/integrations/kafka/internal/access"
	"github.com/btrlog/btrlog/internal/base/retry"
)

const (
	maxConnections = 10_000
	// maxInFlight is how many requests of a connection may queue for their replies.
	maxInFlight = 64
	// patience limits a login, the transfer of a request or a reply, and most work.
	patience = 30 * time.Second
	// idleAfter is how long a connection may go without a request.
	idleAfter = 10 * time.Minute
)

// accept serves connections until the gateway stops, and waits for their end.
func (g *gateway) accept(l net.Listener) {
	var all sync.WaitGroup
	defer all.Wait()
	for g.ctx.Err() == nil {
		socket, err := l.Accept()
		if err != nil {
			g.warn("cannot accept a connection", err)
			_ = retry.Sleep(g.ctx, 100*time.Millisecond) // the loop checks the context
			continue
		}
		all.Go(func() {
			open := g.counters.connections.Add(1)
			defer g.counters.connections.Add(-1)
			resetOnClose(socket, true)
			if open <= maxConnections {
				g.serve(socket)
			}
			_ = socket.Close() // all replies are written
		})
	}
}

// resetOnClose decides whether a connection ends with a reset, also if this process dies. That is
// for a passing trouble. If a new connection ends in order, franz-go suspects its settings of TLS
// or SASL, and gives up its records.
func resetOnClose(socket net.Conn, resets bool) {
	seconds := -1
	if resets {
		seconds = 0
	}
	if tcp, isTCP := socket.(*net.TCPConn); isTCP {
		_ = tcp.SetLinger(seconds) // it fails only if the connection has ended
	}
}

// conn is a client's connection. It reads requests in one goroutine, and replies in another, in
// their order. So further batches are appended while the first waits for its commit.
type conn struct {
	gateway *gateway
	socket  net.Conn
	from    netip.Addr
	isPeer  bool // see checkPeer; only the replying goroutine uses it
	// isLibrdkafka is what the client has said of itself; see keepAsking.
	isLibrdkafka atomic.Bool
	// isTurnedAway means that the client should try another gateway.
	isTurnedAway atomic.Bool
	// begun passes each call from the reading goroutine to the replying one.
	begun chan *call

	// Only the reading goroutine uses the rest.
	in          *bufio.Reader
	refusals    refusals
	login       *access.User // nil before a login, and without credentials
	loginBy     time.Time    // when the connection ends unless it has a login
	uncertified error        // why the client's certificate is no login, if it has one
	sasl        saslStep     // between a handshake and its login
}

// serve returns when the connection has ended, and all its calls are finished.
func (g *gateway) serve(socket net.Conn) {
	online := *g.online.Load()
	ctx, hangUp := context.WithCancel(online)
	defer hangUp()
	remote, _ := netip.ParseAddrPort(socket.RemoteAddr().String()) // without one, no ACL's host matches
	c := &conn{
		from:    remote.Addr().WithZone(""),
		gateway: g,
		socket:  socket,
		begun:   make(chan *call, maxInFlight),
		in:      bufio.NewReader(socket),
		loginBy: time.Now().Add(patience),
	}

	end := sync.OnceFunc(func() {
		resetOnClose(socket, online.Err() != nil || c.isTurnedAway.Load())
		_ = socket.Close() // this ends a blocked read or write
	})
	defer end()
	context.AfterFunc(ctx, end)

	go func() {
		defer close(c.begun)
		defer hangUp()
		c.readRequests(ctx)
	}()
	c.writeReplies(hangUp)
}

// readRequests begins one call after another, until a request cannot be read or is refused.
func (c *conn) readRequests(ctx context.Context) {
	g := c.gateway
	if err := c.handshake(ctx); err != nil {
		c.report(err)
		return
	}
	for ctx.Err() == nil {
		next := &call{gateway: g, conn: c, ctx: ctx}
		if err := next.begin(); err != nil {
			next.cleanUp()
			c.report(err)
			return
		}
		c.begun <- next
	}
}

// report logs why a connection ends, if that is a refusal.
func (c *conn) report(err error) {
	if errors.Is(err, errRefused) {
		c.gateway.counters.refused.Add(1)
		c.gateway.warn("closed a connection", fmt.Errorf("%v: %w", c.socket.RemoteAddr(), err))
	}
}

// writeReplies finishes every call that was begun. It goes on after a hang-up, because the calls
// still hold memory, and batches in flight must still wake their consumers.
func (c *conn) writeReplies(hangUp func()) {
	// The socket closes a moment after the hang-up. A client would take a reply in between for that
	// which it has not got.
	hasHungUp := false
	for next := range c.begun {
		var err error
		if response := next.finish(); response != nil && !hasHungUp {
			err = c.writeFrame(next.request, response)
		}
		if err != nil || next.hangUp {
			hasHungUp = true
			hangUp()
		}
		next.cleanUp()
	}
}
