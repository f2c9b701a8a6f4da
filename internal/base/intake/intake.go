// Package intake bounds the server resources that HTTP request bodies can consume.
//
// # Invariants
//
//   - A body counts against the memory limit only as its bytes arrive (IN1). A request that merely
//     announces a large body costs the server nothing.
//   - Each 64 KiB of a body must arrive within Limits.Timeout, so no upload lasts forever (IN2).
//   - A body occupies a slot only while it is arriving, and one client address gets at most a
//     quarter of the slots (IN3). So slow uploads do not hold up complete requests.
//   - Some memory is reserved for small bodies (IN4). The reserve matters because metadata records
//     are small, and no log can be opened without them.
package intake

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"time"
)

// Limits configures a Gate. All fields are required.
type Limits struct {
	// Bytes bounds the total memory of all request bodies that have not been closed.
	Bytes int64
	// Bodies limits how many request bodies are received concurrently.
	Bodies int
	// Timeout bounds the wait for each 64 KiB of a body.
	Timeout time.Duration
}

const (
	// smallBody is the largest body, in bytes, that may use the reserve.
	smallBody = 64 << 10
	// reservePart gives small bodies an extra 1/reservePart of Limits.Bytes.
	reservePart = 8
	// addressPart limits one address to 1/addressPart of Limits.Bodies.
	addressPart = 4
	pace        = 64 << 10
)

// ErrBusy means that a limit has been reached. The client may try again.
var ErrBusy = errors.New("overloaded")

// Gate admits request bodies within Limits. Create one with New.
type Gate struct {
	limits Limits

	bodies *Slots
	bytes  atomic.Int64
}

// New returns a Gate.
func New(l Limits) *Gate {
	return &Gate{limits: l, bodies: NewSlots("unfinished requests", l.Bodies, l.Bodies/addressPart)}
}

// Bytes returns the memory that is in use.
func (g *Gate) Bytes() int64 { return g.bytes.Load() }

// Arriving returns the number of bodies still being received.
func (g *Gate) Arriving() int { return g.bodies.Used() }

// Charge reserves n bytes for something other than a request body, such as a reply, and reports
// whether they were available. Release them with Charge(-n).
func (g *Gate) Charge(n int64) bool { return g.charge(n, 0) }

func (g *Gate) charge(n, reserve int64) bool {
	if g.bytes.Add(n) > g.limits.Bytes+reserve && n > 0 {
		g.bytes.Add(-n)
		return false
	}
	return true
}

// Body is the body of one request. Only one goroutine may use it.
type Body struct {
	g       *Gate
	r       io.Reader
	control *http.ResponseController
	address string
	reserve int64
	taken   int64 // bytes charged
	due     int64 // byte count at which the deadline is next renewed
	arrived bool
}

// Receive admits the body of r, whose length must be known. Read the body to its end, call Arrived,
// and call Close once its bytes are no longer needed. Any error wraps ErrBusy.
func (g *Gate) Receive(w http.ResponseWriter, r *http.Request) (*Body, error) {
	if err := g.bodies.Enter(r.RemoteAddr); err != nil {
		return nil, err
	}
	b := &Body{g: g, r: r.Body, control: http.NewResponseController(w), address: r.RemoteAddr}
	if r.ContentLength <= smallBody {
		b.reserve = g.limits.Bytes / reservePart
	}
	return b, nil
}

// Read reads from the body and charges the bytes to the gate.
func (b *Body) Read(p []byte) (int, error) {
	if b.taken >= b.due {
		b.due = b.taken + pace
		// An error means that the connection has no deadlines, as in tests that use a response
		// recorder.
		_ = b.control.SetReadDeadline(time.Now().Add(b.g.limits.Timeout))
	}
	n, err := b.r.Read(p[:min(int64(len(p)), b.due-b.taken)])
	if n > 0 && !b.g.charge(int64(n), b.reserve) {
		return 0, fmt.Errorf("%w: the bodies of requests use %d bytes of memory", ErrBusy, b.g.Bytes())
	}
	b.taken += int64(n)
	return n, err
}

// Arrived releases the body's slot and clears the read deadline, which could otherwise expire while
// the request is being served. Do not call Arrived for an incomplete body: the server waits for the
// rest of the body before replying, and without the deadline it could wait forever.
func (b *Body) Arrived() {
	b.leave()
	_ = b.control.SetReadDeadline(time.Time{})
}

func (b *Body) leave() {
	if b.arrived {
		return
	}
	b.arrived = true
	b.g.bodies.Leave(b.address)
}

// Close releases the body's slot and memory.
func (b *Body) Close() {
	b.leave()
	b.g.charge(-b.taken, 0)
	b.taken = 0
}

// Bounded sets a read deadline on every request with a body. Without a deadline, the server could
// wait forever for a body that h does not read.
func Bounded(h http.Handler, timeout time.Duration) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength != 0 {
			_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(timeout))
		}
		h.ServeHTTP(w, r)
	})
}
