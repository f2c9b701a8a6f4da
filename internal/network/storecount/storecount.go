// Package storecount counts a process's object store requests by kind and outcome. It also tracks
// how long the store has been failing.
package storecount

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/metrics"
	"github.com/btrlog/btrlog/objstore"
)

// Nodes and clients share these metrics. The "user" label identifies the component that made the
// request.
var (
	Requests = &metrics.Desc{
		Name:   "btrlog_object_store_requests_total",
		Kind:   metrics.Counter,
		Unit:   "requests",
		Labels: []string{"user", "request", "outcome"},
		Help: "Object store requests, including retries, by purpose, kind and outcome. " +
			"If the outcome is unavailable, the request was not applied. If it is unknown, " +
			"the request may have been applied.",
	}
	Bytes = &metrics.Desc{
		Name:   "btrlog_object_store_bytes_total",
		Kind:   metrics.Counter,
		Unit:   "bytes",
		Labels: []string{"user", "request"},
		Help:   "Object bytes downloaded (get) or uploaded (put).",
	}
	Seconds = &metrics.Desc{
		Name:   "btrlog_object_store_request_seconds",
		Kind:   metrics.Distribution,
		Unit:   "seconds",
		Labels: []string{"user", "request"},
		Help:   "Latency of object store requests. For a get, this is the time until the body starts to arrive.",
	}
	Failing = &metrics.Desc{Name: "btrlog_object_store_failing_seconds", Kind: metrics.Gauge, Unit: "seconds",
		Help: "How long all object store requests have been failing; 0 while the store is available."}
)

// Descs lists all metrics of this package.
var Descs = []*metrics.Desc{Requests, Bytes, Seconds, Failing}

type op int

const (
	opPut op = iota
	opGet
	opHead
	opList
	opDelete
	ops
)

var opNames = [ops]string{"put", "get", "head", "list", "delete"}

// outcomes maps the errors of package objstore to label values.
var outcomes = []struct {
	name string
	err  error
}{
	{"ok", nil},
	{"not_found", objstore.ErrNotFound},
	{"precondition", objstore.ErrPrecondition},
	{"conflict", objstore.ErrConflict},
	{"unavailable", objstore.ErrUnavailable},
	{"unknown", objstore.ErrUnknown},
	{"damaged", objstore.ErrDamaged},
	{"denied", objstore.ErrDenied},
	{"other", nil},
}

const (
	outcomeOK    = 0
	maxOutcomes  = 9
	outcomeOther = maxOutcomes - 1
)

func outcomeOf(err error) int {
	if err == nil {
		return outcomeOK
	}
	for i := 1; i < outcomeOther; i++ {
		if errors.Is(err, outcomes[i].err) {
			return i
		}
	}
	return outcomeOther
}

// Health tracks a store's availability across all its users. The zero Health has seen no failure.
type Health struct {
	mu     sync.Mutex
	latest time.Time // last answer
	since  time.Time // first failure after the last answer; zero while it answers
	err    error     // the latest failure

	// These describe the failed writes since the last one that succeeded.
	firstRefusal, lastRefusal time.Time
	refusal                   error
}

func (h *Health) noteWrite(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch outcome := outcomes[outcomeOf(err)].err; {
	case err == nil:
		h.refusal = nil
	case errors.Is(err, context.Canceled):
	case outcome == objstore.ErrDenied, outcome == objstore.ErrUnavailable, outcome == objstore.ErrUnknown:
		if h.lastRefusal = time.Now(); h.refusal == nil {
			h.firstRefusal = h.lastRefusal
		}
		h.refusal = err
	}
}

// Refusing returns the time between the first and the last write that have failed since one
// succeeded, and the last error. It returns 0 and nil while writes succeed. Only the counters for
// which WatchWrites was called contribute.
func (h *Health) Refusing() (time.Duration, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.refusal == nil {
		return 0, nil
	}
	return h.lastRefusal.Sub(h.firstRefusal), h.refusal
}

func (h *Health) note(err error) {
	if errors.Is(err, context.Canceled) {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	switch {
	case objstore.Answered(err):
		h.latest, h.since, h.err = now, time.Time{}, nil
	case h.since.IsZero():
		h.since, h.err = now, err
	default:
		h.err = err
	}
}

// Failing returns how long all requests have been failing, and the latest error. It returns 0 and
// nil while the store is available.
func (h *Health) Failing() (time.Duration, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.since.IsZero() {
		return 0, nil
	}
	return time.Since(h.since), h.err
}

// Quiet returns the time since the store's last reply. During an outage, it returns the time since
// the outage began.
func (h *Health) Quiet() time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	last := h.latest
	if h.since.After(last) {
		last = h.since
	}
	return time.Since(last)
}

// Counter counts the requests of one user of a store.
type Counter struct {
	user    string
	health  *Health
	writes  bool // see WatchWrites
	byOp    [ops][maxOutcomes]atomic.Uint64
	bytes   [ops]atomic.Uint64
	seconds [ops]metrics.Histogram
}

// New returns a counter for the named user. The Health may be shared and must not be nil.
func New(user string, health *Health) *Counter { return &Counter{user: user, health: health} }

// WatchWrites makes the counter's writes count for Health.Refusing. Call it before Wrap.
func (c *Counter) WatchWrites() { c.writes = true }

// Wrap returns a store that counts its requests and forwards them to s. Closing the returned store
// closes s.
func (c *Counter) Wrap(s objstore.Store) objstore.Store { return &store{s, c} }

// Collect adds the counters to l. It omits outcomes with a zero count, except "ok".
func (c *Counter) Collect(l *metrics.List) {
	for o := range ops {
		for i := range maxOutcomes {
			if n := c.byOp[o][i].Load(); n > 0 || i == outcomeOK {
				l.Add(Requests, float64(n), c.user, opNames[o], outcomes[i].name)
			}
		}
		if o == opPut || o == opGet {
			l.Add(Bytes, float64(c.bytes[o].Load()), c.user, opNames[o])
		}
		l.AddHistogram(Seconds, c.seconds[o].Snapshot(), c.user, opNames[o])
	}
}

// Requests returns the number of requests with the given kind (put, get, head, list, delete) and
// outcome label.
func (c *Counter) Requests(kind, outcome string) uint64 {
	for o := range ops {
		for i := range maxOutcomes {
			if opNames[o] == kind && outcomes[i].name == outcome {
				return c.byOp[o][i].Load()
			}
		}
	}
	return 0
}

// Sent returns the number of requests of the given kind, whatever their outcome.
func (c *Counter) Sent(kind string) (n uint64) {
	for _, o := range outcomes {
		n += c.Requests(kind, o.name)
	}
	return n
}

func (c *Counter) note(o op, began time.Time, err error) {
	c.byOp[o][outcomeOf(err)].Add(1)
	c.seconds[o].Observe(time.Since(began), 1)
	if c.health.note(err); o == opPut && c.writes {
		c.health.noteWrite(err)
	}
}

type store struct {
	objstore.Store
	c *Counter
}

func (s *store) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, cond objstore.Condition,
) (objstore.Info, error) {
	began := time.Now()
	info, err := s.Store.Put(ctx, key, body, meta, cond)
	s.c.note(opPut, began, err)
	if err == nil {
		s.c.bytes[opPut].Add(uint64(len(body)))
	}
	return info, err
}

func (s *store) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	began := time.Now()
	body, info, err := s.Store.Get(ctx, key, r)
	s.c.note(opGet, began, err)
	if err != nil {
		return nil, info, err
	}
	return &reader{body, s.c}, info, nil
}

func (s *store) Head(ctx context.Context, key string) (objstore.Info, error) {
	began := time.Now()
	info, err := s.Store.Head(ctx, key)
	s.c.note(opHead, began, err)
	return info, err
}

func (s *store) List(ctx context.Context, prefix, startAfter string, limit int) (objstore.Page, error) {
	began := time.Now()
	page, err := s.Store.List(ctx, prefix, startAfter, limit)
	s.c.note(opList, began, err)
	return page, err
}

func (s *store) Delete(ctx context.Context, key string) error {
	began := time.Now()
	err := s.Store.Delete(ctx, key)
	s.c.note(opDelete, began, err)
	return err
}

// reader counts the bytes of a body as they are read. Read errors do not affect Health, because the
// caller's next request will show the store's state.
type reader struct {
	io.ReadCloser
	c *Counter
}

func (r *reader) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	r.c.bytes[opGet].Add(uint64(n))
	return n, err
}
