package kafka

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/access"
	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/objstore"
)

// call is one request, from its first byte to its reply. The handlers are its methods.
//
// It needs no lock. The connection's reading goroutine owns it during begin, and the replying one
// from then on.
type call struct {
	gateway *gateway
	conn    *conn
	ctx     context.Context // ends with the connection

	request request
	size    int64 // of the request, in bytes
	// user is the login at the time of the request, as the connection may log in again meanwhile.
	// It is nil without credentials, and then may do everything.
	user *access.User

	// finish does the rest of the work, and returns the reply, or nil if there is none.
	finish   func() kmsg.Response
	hangUp   bool // the connection ends after the reply
	cleanups []func()

	wanted *catalog.Topic // the last one that was passed to noteWanted

	// confirmed is the session that confirm has last asked, and alive is the answer.
	confirmed *catalog.Session
	alive     bool
}

// begin reads the connection's next request, and lets its handler set finish. An error ends the
// connection.
func (c *call) begin() error {
	frame, err := c.conn.readFrame(c)
	if err != nil {
		return err
	}
	c.size = int64(len(frame))
	c.request, err = parse(frame, &c.gateway.decoding)
	if err != nil {
		return err
	}

	key := kmsg.Key(c.request.body.Key())
	handler := apis[key]
	if !handler.beforeLogin {
		if err := c.conn.recheckLogin(); err != nil {
			return err
		}
	}

	c.user = c.conn.login
	c.gateway.counters.requests[key].Add(1)
	c.finish = handler.begin(c)
	return nil
}

// cleanUp returns the memory that the call has borrowed so far, and ends its contexts from limited.
// It runs after the reply. A handler may also call it before a long wait, and must not read the
// request's byte slices after that.
func (c *call) cleanUp() {
	for _, f := range c.cleanups {
		f()
	}
	c.cleanups = nil
}

// limited returns a context that ends after a time, or at the next cleanUp. The time restarts while
// records arrive, because a read that is cut off would start again with the next fetch.
func (c *call) limited(parent context.Context, limit time.Duration) context.Context {
	ctx, cancel := objstore.WithStallTimeout(parent, limit)
	c.cleanups = append(c.cleanups, cancel)
	return ctx
}

// confirm reports whether a session was alive after this request arrived. If so, and if a term
// still goes on afterwards, no other gateway can have taken that slot before the request. The proof
// takes one commit, which serves all partitions and groups of the call.
func (c *call) confirm(s *catalog.Session) bool {
	if c.confirmed != s {
		c.confirmed = s
		c.alive = s.Confirm(c.ctx) == nil
	}
	return c.alive
}
