package httpstore

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/btrlog/btrlog/objstore"
)

// A node may answer promptly and still have a slow or dead path to the object store. Waiting for
// RequestTimeout would use up the caller's whole deadline on it. So a read that takes long goes to
// the next node as well, and the first answer wins. A write cannot do that (invariant 3), but it
// can stop waiting; see tryWrite.

const (
	// leastPatience is how long a read waits for one node before it asks the next one too.
	leastPatience = time.Second
	// smallWriteBytes is the largest body whose upload takes no time worth mentioning.
	smallWriteBytes = 64 << 10
)

var errOvertaken = errors.New("no answer, although another node reaches the object store")

// patience returns how long a request waits for one node alone. It grows while all nodes are slow,
// or each request would go to every node. It always leaves the other nodes time to answer.
func (s *Store) patience(ctx context.Context) time.Duration {
	wait := max(leastPatience, min(2*time.Duration(s.slowest.Load()), s.options.RequestTimeout/2))
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, max(hedge, time.Until(deadline)/3))
	}
	return wait
}

// attempt is the result of asking one node.
type attempt struct {
	index int // in race.nodes
	reply *response
	fail  *failure
	took  time.Duration
}

// race is one read, and the attempts that it has started.
type race struct {
	s       *Store
	nodes   []*node
	request request
	results chan attempt
	cancels []context.CancelFunc // one for each attempt; nil once it has ended
	running int
}

// read asks the nodes in the given order. The result "by" is the node whose store answered, even if
// only that the object is missing. It is nil if none did.
func (s *Store) read(ctx context.Context, nodes []*node, r request) (_ *response, by *node, _ error) {
	c := &race{s: s, nodes: nodes, request: r, results: make(chan attempt, len(nodes))}
	defer c.abandon()
	patience := s.patience(ctx)
	slow := time.NewTicker(patience)
	defer slow.Stop()
	var failures []*failure
	c.askNext(ctx)
	for c.running > 0 {
		var a attempt
		select {
		case <-slow.C:
			c.askNext(ctx)
			continue
		case a = <-c.results:
		}
		n := nodes[a.index]
		c.finish(&a)
		if a.fail == nil {
			c.won(a)
			return a.reply, n, nil
		}
		failures = append(failures, a.fail)
		switch {
		case objstore.Lost(a.fail.kind):
			c.won(a)
			return nil, n, s.failed(ctx, r, failures)
		case a.fail.next:
			s.avoid(n)
			c.askNext(ctx)
			slow.Reset(patience)
		default:
			slow.Stop() // no other node would decide otherwise, but an earlier one may yet answer
		}
	}
	return nil, nil, s.failed(ctx, r, failures)
}

// askNext starts an attempt at the next node, if there is one.
func (c *race) askNext(ctx context.Context) {
	i := len(c.cancels)
	if i == len(c.nodes) || i > 0 && ctx.Err() != nil {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	c.cancels = append(c.cancels, cancel)
	c.running++
	go func() {
		began := time.Now()
		reply, fail := c.s.try(ctx, c.nodes[i], c.request)
		c.results <- attempt{index: i, reply: reply, fail: fail, took: time.Since(began)}
	}()
}

// finish takes an attempt out of the race, and validates its reply. A good reply keeps its context
// until it is closed.
func (c *race) finish(a *attempt) {
	cancel := c.cancels[a.index]
	c.cancels[a.index] = nil
	c.running--
	if a.fail == nil {
		a.fail = a.reply.validate(c.request)
	}
	if a.fail != nil {
		cancel()
		return
	}
	a.reply.release = cancel
}

// won learns from the attempt that has answered first.
func (c *race) won(a attempt) {
	switch {
	case c.running > 0:
		c.s.preferred.Store(c.nodes[a.index])
		c.s.slowest.Store(int64(a.took))
	case a.took < leastPatience/2:
		c.s.slowest.Store(0)
	}
}

// abandon ends the attempts that are still running.
func (c *race) abandon() {
	if c.running == 0 {
		return
	}
	for _, cancel := range c.cancels {
		if cancel != nil {
			cancel()
		}
	}
	go func() {
		for range c.running {
			if a := <-c.results; a.reply != nil {
				a.reply.Close()
			}
		}
	}()
}

// tryWrite sends a write to the first of the nodes. If a small write takes long, tryWrite reads the
// same object. If another node is the first to answer that read, the write ends with ErrUnknown,
// which leaves its caller time to check the object there. The write is never sent again.
func (s *Store) tryWrite(ctx context.Context, nodes []*node, r request) (*response, *failure) {
	if len(nodes) == 1 || r.body != nil && len(r.body.bytes) > smallWriteBytes {
		return s.try(ctx, nodes[0], r)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	compare := time.AfterFunc(s.patience(ctx), func() {
		reply, by, _ := s.read(ctx, nodes, request{op: "head", key: r.key, method: http.MethodHead, path: r.path})
		if reply != nil {
			reply.Close()
		}
		if by != nil && by != nodes[0] {
			cancel(errOvertaken)
		}
	})
	reply, fail := s.try(ctx, nodes[0], r)
	compare.Stop()
	if fail != nil {
		cancel(nil)
		return nil, fail
	}
	reply.release = func() { cancel(nil) }
	return reply, nil
}
