package httpstore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/objstore"
)

// request is one operation, independent of the node that serves it.
type request struct {
	op, key string // for errors
	method  string
	path    string // relative to Path, escaped, with the query
	header  http.Header
	body    *sharedBody // nil for none
	write   bool
	// accept, if not nil, validates the reply to a read. If it fails, the next node is tried.
	accept func(*response) error
}

// failure describes a failed attempt at one node.
type failure struct {
	node *node
	kind error // of objstore
	err  error
	// next is true if another node may be tried, because the request is a read or was certainly not
	// applied.
	next bool
}

var (
	errNoReply = errors.New("no answer in time")
	errStalled = errors.New("the body stalled")
)

// send tries the nodes in turn. It returns only successful replies that carry the Btrlog-Store
// header.
func (s *Store) send(ctx context.Context, r request) (*response, error) {
	ctx = retry.HideCause(ctx)
	s.choose(ctx)
	nodes, first := s.inTurn()
	nodes = slices.Concat(nodes[first:], nodes[:first])
	if !r.write {
		a, _, err := s.read(ctx, nodes, r)
		return a, err
	}
	var failures []*failure
	for i, n := range nodes {
		a, f := s.tryWrite(ctx, nodes[i:], r)
		if f == nil {
			return a, nil
		}
		failures = append(failures, f)
		if f.next || f.kind == objstore.ErrUnknown {
			s.avoid(n)
		}
		if ctx.Err() != nil || !f.next {
			break
		}
	}
	return nil, s.failed(ctx, r, failures)
}

// failed returns the error of a request whose attempts have all failed.
func (s *Store) failed(ctx context.Context, r request, failures []*failure) error {
	// The last failure determines the kind, because all earlier attempts were certainly not
	// applied.
	last := failures[len(failures)-1]
	if ctx.Err() != nil && !errors.Is(last.err, ctx.Err()) { // avoid wrapping it twice
		last.err = fmt.Errorf("%w (%w)", last.err, ctx.Err())
	}
	kind := last.kind
	if last.next {
		// The caller does not retry after a denial, so report one only if a majority of the nodes
		// denied the request. A single node may have a wrong clock or an old CA bundle.
		if d := denials(failures); 2*len(d) > len(*s.nodes.Load()) {
			return s.err(r.op, r.key, objstore.ErrDenied, fmt.Errorf("node %s: %w", d[0].node.base, d[0].err))
		}
		kind = objstore.ErrUnavailable
	}
	cause := fmt.Errorf("node %s: %w", last.node.base, last.err)
	for _, f := range failures[:len(failures)-1] {
		cause = fmt.Errorf("%w; before that node %s: %w", cause, f.node.base, f.err)
	}
	return s.err(r.op, r.key, kind, cause)
}

func denials(failures []*failure) []*failure {
	return slices.DeleteFunc(slices.Clone(failures), func(f *failure) bool { return f.kind != objstore.ErrDenied })
}

// hedge is how long choose waits for a node before also trying the next one.
const hedge = 100 * time.Millisecond

// choose selects a responsive node, unless the preferred node has already replied. Otherwise, a
// node that accepts connections and then hangs would cost each new client a full timeout.
func (s *Store) choose(ctx context.Context) {
	was := s.preferred.Load()
	nodes, first := s.inTurn()
	if len(nodes) == 1 || nodes[first].protocol.Load() != protocolUnknown {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	replies := make(chan *node, len(nodes)) // nil: none
	pause := time.NewTicker(hedge)
	defer pause.Stop()
	for asked, silent := 0, 0; silent < len(nodes); {
		if asked < len(nodes) {
			n := nodes[(first+asked)%len(nodes)]
			asked++
			go func() {
				if !s.alive(ctx, n) {
					n = nil
				}
				replies <- n
			}()
		}
		select {
		case n := <-replies:
			if n != nil {
				s.preferred.CompareAndSwap(was, n)
				return
			}
			silent++
		case <-pause.C:
		case <-ctx.Done():
			return
		}
	}
}

// alive reports whether n replies to a request that accesses no object.
func (s *Store) alive(ctx context.Context, n *node) bool {
	if !n.secure {
		_, f := s.protocol(ctx, n)
		return f == nil
	}
	a, _, err := s.roundTrip(ctx, s.tls, n, request{method: http.MethodHead}, s.options.DialTimeout)
	if err != nil {
		return false
	}
	a.Close()
	n.protocol.Store(protocolTLS)
	return true
}

// avoid makes the node after n the preferred one, unless another request has already moved on.
func (s *Store) avoid(n *node) {
	was := s.preferred.Load()
	if nodes, first := s.inTurn(); nodes[first] == n {
		s.preferred.CompareAndSwap(was, nodes[(first+1)%len(nodes)])
	}
}

func (s *Store) try(ctx context.Context, n *node, r request) (*response, *failure) {
	t, f := s.protocol(ctx, n)
	if f != nil {
		return nil, f
	}
	timeout := s.options.RequestTimeout
	if r.body != nil {
		timeout += time.Duration(len(r.body.bytes)>>20) * time.Second
	}
	a, sent, err := s.roundTrip(ctx, t, n, r, timeout)
	if err != nil {
		f := &failure{node: n, kind: objstore.ErrUnavailable, err: err, next: true}
		n.protocol.Store(protocolUnknown)
		if sent && r.write {
			// Never resend the write, even if it is conditional. This attempt may have been
			// applied, or may still be applied later.
			f.kind, f.next = objstore.ErrUnknown, false
		}
		return nil, f
	}
	if f := a.verdict(r.write); f != nil {
		f.node = n
		a.Close()
		return nil, f
	}
	return a, nil
}

// validate applies r.accept to a successful reply. If that fails, it closes the reply.
func (a *response) validate(r request) *failure {
	if r.accept == nil {
		return nil
	}
	if err := r.accept(a); err != nil {
		a.Close()
		return &failure{node: a.n, kind: objstore.ErrUnavailable, err: a.malformed(err), next: true}
	}
	return nil
}

// protocol returns the transport for n. For a new or failed node, it detects the protocol with a
// harmless HEAD. Detecting it with a write would leave the outcome unknown if the HTTP/2 preface
// failed.
func (s *Store) protocol(ctx context.Context, n *node) (Transport, *failure) {
	if n.secure {
		return s.tls, nil
	}
	switch n.protocol.Load() {
	case protocolHTTP1:
		return s.http1, nil
	case protocolHTTP2:
		return s.http2, nil
	}
	var err error
	for _, p := range []struct {
		is int32
		t  Transport
	}{{protocolHTTP2, s.http2}, {protocolHTTP1, s.http1}} {
		var a *response
		a, _, err = s.roundTrip(ctx, p.t, n, request{method: http.MethodHead}, s.options.DialTimeout)
		if err == nil {
			a.Close()
			n.protocol.Store(p.is)
			return p.t, nil
		}
		// HTTP/1.1 will not help if the node is unreachable or unresponsive.
		var op *net.OpError
		if errors.As(err, &op) && op.Op == "dial" || errors.Is(err, errNoReply) || ctx.Err() != nil {
			break
		}
	}
	return nil, &failure{node: n, kind: objstore.ErrUnavailable, err: err, next: true}
}

// roundTrip sends r to n and waits for the response headers. On error, the sent result reports
// whether any part of the request may have been transmitted.
func (s *Store) roundTrip(
	ctx context.Context, t Transport, n *node, r request, timeout time.Duration,
) (a *response, sent bool, err error) {
	tryCtx, cancel := context.WithCancelCause(ctx)
	// A request counts as sent once it has a connection. Trace events after that point cannot be
	// used, because they come from other goroutines and may arrive after RoundTrip has returned.
	var gotConn atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { gotConn.Store(true) }}
	timer := time.AfterFunc(timeout, func() { cancel(fmt.Errorf("%w (%v)", errNoReply, timeout)) })
	defer timer.Stop()
	moving, settled := timelimit.OnMoved(tryCtx, func() { timer.Reset(timeout) })
	defer settled()
	hearProgress(moving, trace)
	req, err := http.NewRequestWithContext(httptrace.WithClientTrace(tryCtx, trace), r.method, n.base+Path+r.path, nil)
	if err != nil {
		cancel(nil)
		return nil, false, err
	}
	if r.header != nil {
		req.Header = r.header.Clone()
	}
	req.Header.Set(headerProgress, "1")
	if cluster := s.cluster.Load(); cluster != nil {
		req.Header.Set(HeaderCluster, *cluster)
	}
	if r.body != nil && len(r.body.bytes) > 0 {
		// Leave GetBody nil. Otherwise the transport would resend a request after an HTTP/2 reset.
		req.Body = io.NopCloser(timelimit.Metered(moving, r.body.reader()))
		req.ContentLength = int64(len(r.body.bytes))
		if req.ContentLength > expectBytes {
			req.Header.Set("Expect", "100-continue")
		}
	}
	resp, err := t.RoundTrip(req)
	if err != nil {
		if cause := context.Cause(tryCtx); errors.Is(cause, errNoReply) || errors.Is(cause, errOvertaken) {
			err = cause
		}
		cancel(nil)
		return nil, gotConn.Load(), err
	}
	a = &response{s: s, n: n, resp: resp, ctx: tryCtx, cancel: cancel}
	a.timer = time.AfterFunc(time.Hour, func() { cancel(fmt.Errorf("%w for %v", errStalled, s.options.IdleTimeout)) })
	a.timer.Stop()
	return a, true, nil
}

// expectBytes is the body size above which a PUT uses "Expect: 100-continue". Without that header,
// an unread body could cause a connection reset that hides the node's rejection.
const expectBytes = 256 << 10

// response is an HTTP response whose headers have arrived. Reads of its body have an idle timeout.
type response struct {
	s      *Store
	n      *node
	resp   *http.Response
	ctx    context.Context
	cancel context.CancelCauseFunc
	timer  *time.Timer
	// release, if not nil, ends the context in which the request was made.
	release func()
}

// Read waits at most IdleTimeout. The time between two calls does not count.
func (a *response) Read(p []byte) (int, error) {
	a.timer.Reset(a.s.options.IdleTimeout)
	n, err := a.resp.Body.Read(p)
	a.timer.Stop()
	if err != nil && err != io.EOF {
		if cause := context.Cause(a.ctx); cause != nil {
			err = cause
		}
	}
	return n, err
}

func (a *response) readAll(limit int) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(a, int64(limit)+1))
	if err == nil && len(text) > limit {
		err = fmt.Errorf("the answer is longer than %d bytes", limit)
	}
	return text, err
}

// Close releases the connection for reuse if the body was fully read, and drops it otherwise.
func (a *response) Close() {
	a.timer.Stop()
	a.resp.Body.Close()
	a.cancel(nil)
	if a.release != nil {
		a.release()
	}
	if a.s.closed.Load() {
		a.s.closeIdle()
	}
}

func (a *response) malformed(err error) error {
	return fmt.Errorf("node %s: malformed answer with status %d: %w", a.n.base, a.resp.StatusCode, err)
}

// verdict classifies the response. It returns nil only if the store itself reported success.
func (a *response) verdict(write bool) *failure {
	status := a.resp.StatusCode
	if a.resp.Header.Get(headerStore) != storeVersion {
		f := &failure{kind: objstore.ErrUnavailable, next: true, err: fmt.Errorf(
			"HTTP status %d from something that is not an object store of version %s at %s; "+
				"check the address and the node's version", status, storeVersion, Path)}
		switch {
		case status == http.StatusUnauthorized, status == http.StatusForbidden:
			f.kind, f.next = objstore.ErrDenied, false
		case write && (status < 400 || status >= 500 || status == http.StatusRequestTimeout):
			// A proxy may send these statuses after it has forwarded the request.
			f.kind, f.next = objstore.ErrUnknown, false
		}
		return f
	}
	if f := strangerOf(a.resp); f != nil {
		return f
	}
	name := a.resp.Header.Get(headerError)
	if name == "" && status >= 200 && status < 300 {
		return nil
	}
	kind := kindNamed(name)
	message := messageOf(a, status)
	if kind == nil {
		kind = objstore.ErrUnavailable
		if write {
			kind = objstore.ErrUnknown
		}
		message = fmt.Sprintf("HTTP status %d, error %.40q: %s", status, name, message)
	}
	if class := readCold(a.resp.Header); class != "" && !write {
		// Every node would say the same. It calls the read unavailable for older clients' sake.
		return &failure{kind: objstore.ErrDenied, err: &objstore.ColdError{Class: class}}
	}
	err := withQuota(a.resp.Header, message)
	if kind == objstore.ErrUnavailable && !write && strings.Contains(message, ": "+objstore.ErrDenied.Error()) {
		// Nodes of all releases say this only in their message.
		err = fmt.Errorf("%w: %w", objstore.ErrDeniedToNode, err)
	}
	_, quota := err.(*QuotaError) // the caller should wait, and not use the other nodes' quotas
	return &failure{kind: kind, err: err, next: kind == objstore.ErrUnavailable || kind == objstore.ErrDenied && !quota}
}

// messageOf returns the node's human-readable error message.
func messageOf(body io.Reader, status int) string {
	text, err := io.ReadAll(io.LimitReader(body, maxErrorBytes))
	var r errorReply
	if err != nil || json.Unmarshal(text, &r) != nil || r.Message == "" {
		return http.StatusText(status) // a HEAD has no body
	}
	return strings.ToValidUTF8(r.Message, "?")
}

// sharedBody lets the transport read the caller's bytes until detach is called. After that, reads
// fail. The node then receives an incomplete body and applies nothing.
type sharedBody struct {
	mu       sync.Mutex
	bytes    []byte
	detached bool
}

func (b *sharedBody) detach() {
	b.mu.Lock()
	b.detached = true
	b.mu.Unlock()
}

func (b *sharedBody) reader() io.Reader { return &bodyReader{b: b} }

type bodyReader struct {
	b  *sharedBody
	at int
}

var errDetached = errors.New("the request was cancelled")

func (r *bodyReader) Read(p []byte) (int, error) {
	r.b.mu.Lock()
	defer r.b.mu.Unlock()
	if r.b.detached {
		return 0, errDetached
	}
	if r.at == len(r.b.bytes) {
		return 0, io.EOF
	}
	n := copy(p, r.b.bytes[r.at:])
	r.at += n
	return n, nil
}
