// Package storecount counts a process's object store requests by kind and outcome. It also tracks
// how long the store has been failing, and reports its answers to a timelimit.Patient context.
package storecount

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/base/timelimit"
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
func (c *Counter) Wrap(s objstore.Store) objstore.Store {
	return confirming{&store{s, c}}
}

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

func (c *Counter) note(ctx context.Context, o op, began time.Time, err error) {
	took := time.Since(began)
	c.byOp[o][outcomeOf(err)].Add(1)
	c.seconds[o].Observe(took, 1)
	if (o == opGet || o == opHead) && objstore.Answered(err) {
		c.health.noteRead(took)
	}
	if o != opGet || err != nil { // see reader
		c.judge(ctx, began, err)
	}
}

// judge records what a request that has ended shows about the store.
func (c *Counter) judge(ctx context.Context, began time.Time, err error) {
	took := time.Since(began)
	if errors.Is(err, context.DeadlineExceeded) && c.health.expects(took) {
		return // the caller has not given a slow store its usual time
	}
	c.health.note(err)
	if objstore.Answered(err) {
		timelimit.Answered(ctx, took)
	}
}

// confirming writes through objstore.Write, because Health must tell a refusal from a failed
// condition. A caller that uses Write too makes no second request.
type confirming struct{ *store }

func (s confirming) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, cond objstore.Condition,
) (objstore.Info, error) {
	info, err := objstore.Write(ctx, s.store, key, body, meta, cond)
	if err == nil || objstore.CheckPut("", key, body, meta) == nil { // else the caller is at fault
		s.c.health.noteWrite(err, s.c.writes)
	}
	return info, err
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
	s.c.note(ctx, opPut, began, err)
	if err == nil {
		s.c.bytes[opPut].Add(uint64(len(body)))
	}
	return info, err
}

func (s *store) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	began := time.Now()
	body, info, err := s.Store.Get(ctx, key, r)
	s.c.note(ctx, opGet, began, err)
	if err != nil {
		return nil, info, err
	}
	return &reader{ReadCloser: body, c: s.c, ctx: ctx, began: began}, info, nil
}

func (s *store) Head(ctx context.Context, key string) (objstore.Info, error) {
	began := time.Now()
	info, err := s.Store.Head(ctx, key)
	s.c.note(ctx, opHead, began, err)
	return info, err
}

func (s *store) List(ctx context.Context, prefix, startAfter string, limit int) (objstore.Page, error) {
	began := time.Now()
	page, err := s.Store.List(ctx, prefix, startAfter, limit)
	s.c.note(ctx, opList, began, err)
	return page, err
}

func (s *store) Delete(ctx context.Context, key string) error {
	began := time.Now()
	err := s.Store.Delete(ctx, key)
	s.c.note(ctx, opDelete, began, err)
	return err
}

// reader counts the bytes of a body as they are read. A Get shows the store's state only when its
// body ends. Otherwise a store that stalls after each reply's headers would count as healthy.
type reader struct {
	io.ReadCloser
	c     *Counter
	ctx   context.Context
	began time.Time
	ended atomic.Bool
}

func (r *reader) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	r.c.bytes[opGet].Add(uint64(n))
	if err == io.EOF {
		r.end(nil)
	} else if err != nil {
		r.end(err)
	}
	return n, err
}

func (r *reader) Close() error {
	r.end(nil)
	return r.ReadCloser.Close()
}

func (r *reader) end(err error) {
	if !r.ended.Swap(true) {
		r.c.judge(r.ctx, r.began, err)
	}
}
