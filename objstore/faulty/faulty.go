// Package faulty wraps an object store and injects realistic failures: lost requests, lost replies,
// late writes, delays, stalled replies, and the error replies of the clouds. It also counts all
// requests by type and outcome, even if no faults are configured.
//
// The wrapper starts no goroutines and reads no clock. It is deterministic for a given seed and
// order of requests.
package faulty

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"

	"github.com/btrlog/btrlog/objstore"
)

// Op is a request type. Combine values with | to form a set.
type Op uint8

const (
	PutAlways Op = 1 << iota
	PutIfAbsent
	PutIfMatch
	Get
	Head
	List
	Delete

	Puts   = PutAlways | PutIfAbsent | PutIfMatch
	Writes = Puts | Delete
	Reads  = Get | Head | List
	AllOps = Writes | Reads
)

func (o Op) String() string {
	switch o {
	case PutAlways:
		return "put"
	case PutIfAbsent:
		return "put-if-absent"
	case PutIfMatch:
		return "put-if-match"
	case Get:
		return "get"
	case Head:
		return "head"
	case List:
		return "list"
	case Delete:
		return "delete"
	}
	return fmt.Sprintf("ops(%#x)", uint8(o))
}

// Fault is a failure to inject into a request.
type Fault uint8

const (
	// Unavailable rejects the request with ErrUnavailable (503).
	Unavailable Fault = iota + 1
	// Conflict rejects a write with ErrConflict (409). A read fails with ErrUnavailable instead.
	Conflict
	// LostRequest drops a write and returns ErrUnknown. A read fails with ErrUnavailable instead.
	LostRequest
	// LostReply applies a write and returns ErrUnknown. A read fails with ErrUnavailable instead.
	LostReply
	// HiddenRetry applies a conditional write and returns ErrPrecondition, like an SDK that retries
	// after a lost reply. Other requests are unaffected.
	HiddenRetry
	// Late returns ErrUnknown for a write and holds the write back until the test calls Release,
	// which applies it. A read fails with ErrUnavailable instead.
	Late
	// Denied rejects the request with ErrDenied.
	Denied
	// CutBody makes the reader of a Get fail with ErrUnavailable halfway through. Other requests
	// are unaffected.
	CutBody
	// Replied answers the request with Rule.Reply, and returns the error that a cloud backend makes
	// of it. If that error is ErrUnknown, the write is applied half of the time.
	Replied
	// Refused is like Replied, but never applies the request. It is what a bucket's policy or quota
	// does, whatever the state of the object; see [Refusals].
	Refused
	// Stalled applies the request, and sends the headers of the reply but not all of its body. The
	// reader of a Get stalls halfway through. Any other request stalls itself, except a Head, whose
	// reply has no body. When the stall ends (see Config.Stall), a write fails with ErrUnknown and
	// a read with ErrUnavailable.
	Stalled
)

// Rule injects a fault into matching requests. The first applicable rule wins.
type Rule struct {
	Ops    Op     // 0 means AllOps
	Prefix string // of the key, or of a List's prefix
	Fault  Fault
	// Probability is the chance that a matching request fails. Zero means always.
	Probability float64
	// Skip is the number of matching requests to let through first.
	Skip int
	// Count is the number of faults to inject before the rule expires. Zero means no limit.
	Count int
	// Reply is the reply for the faults Replied and Refused. Zero means a random one of [Replies]
	// or [Refusals] each time.
	Reply Reply
	// While limits the rule to requests whose object is absent, or present.
	While Presence
}

func (r *Rule) covers(op Op, key string) bool {
	return r.Ops&op != 0 && strings.HasPrefix(key, r.Prefix)
}

// Config configures a Store.
type Config struct {
	Seed uint64 // seeds the random draws for Rule.Probability
	// Delay, if not nil, is called before each request with no lock held. It may block, but should
	// return when ctx ends. If it returns an error, the request fails with ErrUnavailable.
	Delay func(ctx context.Context, op Op, key string) error
	// Stall, if not nil, is called with no lock held when a reply stalls, and the stall ends when
	// it returns. By default, a stall lasts until the request's context ends or its reader is
	// closed.
	Stall func(ctx context.Context, op Op, key string)
}

// Count identifies a counter by request type and outcome. Outcome is "ok" or the text of the error
// kind.
type Count struct {
	Op      Op
	Outcome string
}

// Store implements objstore.Store by wrapping another store.
type Store struct {
	inner objstore.Store
	delay func(context.Context, Op, string) error
	stall func(context.Context, Op, string)

	mu     sync.Mutex
	rng    *rand.Rand
	rules  []*Rule
	counts map[Count]int
	late   []func(context.Context) error
}

// New wraps inner. Closing the returned Store also closes inner.
func New(inner objstore.Store, c Config) *Store {
	return &Store{
		inner:  inner,
		delay:  c.Delay,
		stall:  c.Stall,
		rng:    rand.New(rand.NewPCG(c.Seed, 0xfa017)),
		counts: make(map[Count]int),
	}
}

// Add appends a rule.
func (s *Store) Add(r Rule) {
	if r.Ops == 0 {
		r.Ops = AllOps
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rules = append(s.rules, &r)
}

// Heal removes all rules. Writes delayed by Late remain pending.
func (s *Store) Heal() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rules = nil
}

// Release applies the writes delayed by Late, oldest first, and returns their outcomes.
func (s *Store) Release(ctx context.Context) []error {
	s.mu.Lock()
	late := s.late
	s.late = nil
	s.mu.Unlock()
	var outcomes []error
	for _, apply := range late {
		outcomes = append(outcomes, apply(ctx))
	}
	return outcomes
}

// Counts returns a copy of all counters.
func (s *Store) Counts() map[Count]int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.counts)
}

// Requests returns how many requests of the given kinds were made, whatever their outcome.
func (s *Store) Requests(ops Op) int {
	n := 0
	for c, k := range s.Counts() {
		if c.Op&ops != 0 {
			n += k
		}
	}
	return n
}

// ResetCounts sets all counters to zero.
func (s *Store) ResetCounts() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.counts)
}

func (s *Store) String() string { return s.inner.String() }

// Close closes the inner store.
func (s *Store) Close() error { return s.inner.Close() }

// draw selects the fault for a request, or returns 0 for none. The reply is set for Replied and
// Refused.
func (s *Store) draw(ctx context.Context, op Op, key string) (Fault, Reply) {
	state := s.presence(ctx, op, key)
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, r := range s.rules {
		if !r.covers(op, key) || r.While != AbsentOrPresent && r.While != state {
			continue
		}
		if r.Skip > 0 {
			r.Skip--
			continue
		}
		if r.Probability > 0 && s.rng.Float64() >= r.Probability {
			continue
		}
		if r.Count > 0 {
			if r.Count--; r.Count == 0 {
				s.rules = slices.Delete(s.rules, i, i+1)
			}
		}
		if r.Fault == Replied && r.Reply == (Reply{}) {
			return Replied, replies[s.rng.IntN(len(replies))]
		}
		if r.Fault == Refused && r.Reply == (Reply{}) {
			return Refused, refusals[s.rng.IntN(len(refusals))]
		}
		return r.Fault, r.Reply
	}
	return 0, Reply{}
}

var errInjected = errors.New("injected fault")

func (s *Store) fault(op, key string, kind error) error {
	return &objstore.Error{Store: s.String(), Op: op, Key: key, Kind: kind, Err: errInjected}
}

var kinds = []error{objstore.ErrNotFound, objstore.ErrPrecondition, objstore.ErrConflict, objstore.ErrUnavailable,
	objstore.ErrUnknown, objstore.ErrDamaged, objstore.ErrInvalid, objstore.ErrTooLarge, objstore.ErrDenied}

func (s *Store) count(op Op, err error) {
	outcome := "ok"
	if err != nil {
		outcome = "other error"
		for _, k := range kinds {
			if errors.Is(err, k) {
				outcome = k.Error()
				break
			}
		}
	}
	s.mu.Lock()
	s.counts[Count{op, outcome}]++
	s.mu.Unlock()
}

func (s *Store) wait(ctx context.Context, op Op, name, key string) error {
	if s.delay == nil {
		return nil
	}
	if err := s.delay(ctx, op, key); err != nil {
		return &objstore.Error{Store: s.String(), Op: name, Key: key, Kind: objstore.ErrUnavailable, Err: err}
	}
	return nil
}

// write runs a write with fault injection. With Late, apply is called after write has returned.
func (s *Store) write(ctx context.Context, op Op, name, key string, apply func(context.Context) error) (err error) {
	defer func() { s.count(op, err) }()
	if err := s.wait(ctx, op, name, key); err != nil {
		return err
	}
	switch f, reply := s.draw(ctx, op, key); f {
	case Refused:
		return s.replied(reply, op, name, key)
	case Stalled:
		_ = apply(ctx) // the outcome is in the part of the reply that never comes
		return s.stalled(ctx, op, name, key, objstore.ErrUnknown, nil)
	case Replied:
		err := s.replied(reply, op, name, key)
		if errors.Is(err, objstore.ErrUnknown) && s.heads() {
			_ = apply(ctx) // the reply hides the outcome
		}
		return err
	case Unavailable:
		return s.fault(name, key, objstore.ErrUnavailable)
	case Conflict:
		return s.fault(name, key, objstore.ErrConflict)
	case Denied:
		return s.fault(name, key, objstore.ErrDenied)
	case LostRequest:
		return s.fault(name, key, objstore.ErrUnknown)
	case LostReply:
		if err := apply(ctx); errors.Is(err, objstore.ErrInvalid) {
			return err // found before anything was sent
		}
		return s.fault(name, key, objstore.ErrUnknown)
	case HiddenRetry:
		if err := apply(ctx); err != nil || op&(PutIfAbsent|PutIfMatch) == 0 {
			return err
		}
		return s.fault(name, key, objstore.ErrPrecondition)
	case Late:
		s.mu.Lock()
		s.late = append(s.late, apply)
		s.mu.Unlock()
		return s.fault(name, key, objstore.ErrUnknown)
	}
	return apply(ctx)
}

// Put implements objstore.Store.
func (s *Store) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, c objstore.Condition,
) (objstore.Info, error) {
	op := PutAlways
	if _, match := c.Match(); match {
		op = PutIfMatch
	} else if c.IsIfAbsent() {
		op = PutIfAbsent
	}
	body, meta = slices.Clone(body), maps.Clone(meta) // a Late write uses them after Put returns
	var info objstore.Info
	err := s.write(ctx, op, "put", key, func(ctx context.Context) (err error) {
		i, err := s.inner.Put(ctx, key, body, meta, c)
		info = i
		return err
	})
	if err != nil {
		return objstore.Info{}, err
	}
	return info, nil
}

// Delete implements objstore.Store.
func (s *Store) Delete(ctx context.Context, key string) error {
	return s.write(ctx, Delete, "delete", key, func(ctx context.Context) error { return s.inner.Delete(ctx, key) })
}

// read runs a read with fault injection.
func (s *Store) read(ctx context.Context, op Op, key string, apply func() error) (f Fault, err error) {
	defer func() { s.count(op, err) }()
	if err := s.wait(ctx, op, op.String(), key); err != nil {
		return 0, err
	}
	f, reply := s.draw(ctx, op, key)
	switch f {
	case Replied, Refused:
		return f, s.replied(reply, op, op.String(), key)
	case Stalled:
		if op == List {
			return f, s.stalled(ctx, op, op.String(), key, objstore.ErrUnavailable, nil)
		}
		return f, apply()
	case 0, CutBody, HiddenRetry:
		return f, apply()
	case Denied:
		return f, s.fault(op.String(), key, objstore.ErrDenied)
	}
	return f, s.fault(op.String(), key, objstore.ErrUnavailable)
}

// Get implements objstore.Store.
func (s *Store) Get(
	ctx context.Context, key string, r objstore.Range,
) (rc io.ReadCloser, info objstore.Info, err error) {
	f, err := s.read(ctx, Get, key, func() (err error) {
		rc, info, err = s.inner.Get(ctx, key, r)
		return err
	})
	if err == nil && f == CutBody {
		from, to, _ := r.Resolve(info.Size)
		rc = &cutReader{ReadCloser: rc, left: (to - from) / 2, err: s.fault("get", key, objstore.ErrUnavailable)}
	}
	if err == nil && f == Stalled {
		from, to, _ := r.Resolve(info.Size)
		stall := func(closed <-chan struct{}) error {
			return s.stalled(ctx, Get, "get", key, objstore.ErrUnavailable, closed)
		}
		rc = &stalledReader{ReadCloser: rc, left: (to - from) / 2, stall: stall, closed: make(chan struct{})}
	}
	return rc, info, err
}

// Head implements objstore.Store.
func (s *Store) Head(ctx context.Context, key string) (info objstore.Info, err error) {
	_, err = s.read(ctx, Head, key, func() (err error) {
		info, err = s.inner.Head(ctx, key)
		return err
	})
	return info, err
}

// List implements objstore.Store.
func (s *Store) List(ctx context.Context, prefix, startAfter string, limit int) (page objstore.Page, err error) {
	_, err = s.read(ctx, List, prefix, func() (err error) {
		page, err = s.inner.List(ctx, prefix, startAfter, limit)
		return err
	})
	return page, err
}

type cutReader struct {
	io.ReadCloser
	left int64
	err  error
}

func (c *cutReader) Read(p []byte) (int, error) {
	if c.left <= 0 {
		return 0, c.err
	}
	n, err := c.ReadCloser.Read(p[:min(int64(len(p)), c.left)])
	c.left -= int64(n)
	return n, err
}
