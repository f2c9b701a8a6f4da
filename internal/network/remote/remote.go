// Package remote contains helpers for backends that use a third-party SDK over HTTP. The helpers
// parse store URLs, track whether a request was sent, and detect truncated and stalled bodies.
package remote

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/network/lifesign"
	"github.com/btrlog/btrlog/objstore"
)

// Limits of the HTTP client. A request as a whole is bounded by its context, and each of its steps
// by [Watchful].
const (
	DialTimeout   = 5 * time.Second
	HeaderTimeout = 30 * time.Second
	IdleTimeout   = 90 * time.Second // an upper bound; the transports of this project close idle connections sooner
	Connections   = 256              // per host
)

// NewTransport returns a transport with this package's limits and the environment's proxy settings.
// It uses HTTP/1.1, because many connections give more throughput than one shared HTTP/2
// connection.
func NewTransport() *http.Transport {
	d := &net.Dialer{Timeout: DialTimeout, KeepAlive: 30 * time.Second, Control: LimitUnsent}
	t := &http.Transport{
		Proxy:                 http.ProxyFromEnvironment,
		DialContext:           d.DialContext,
		MaxIdleConns:          Connections,
		MaxIdleConnsPerHost:   Connections,
		MaxConnsPerHost:       Connections,
		IdleConnTimeout:       IdleTimeout,
		TLSHandshakeTimeout:   DialTimeout,
		ResponseHeaderTimeout: HeaderTimeout,
		ExpectContinueTimeout: time.Second,
		DisableCompression:    true,
	}
	lifesign.Require(t)
	return t
}

// NoRedirect is a CheckRedirect function for http.Client. It disables redirects, so that
// credentials are not sent to another host.
func NoRedirect(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

// Fate records the outcome of the requests that use a context from Track. It is safe for concurrent
// use.
type Fate struct {
	sent     atomic.Bool
	requests atomic.Int64
	most     int64 // 0 is no bound
	mu       sync.Mutex
	last     string
}

// Sent reports whether any request got a connection. If not, the operation was certainly not
// applied.
func (f *Fate) Sent() bool { return f.sent.Load() }

// NotFound returns the start of the last 404 response body, which some SDKs discard. The body shows
// whether the object or the bucket is missing.
func (f *Fate) NotFound() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.last
}

type fateKey struct{}

// Track returns a context and a Fate. A Tracker updates the Fate for each request made with that
// context.
func Track(ctx context.Context) (context.Context, *Fate) { return TrackAtMost(ctx, 0) }

// TrackAtMost is like Track, but limits the number of requests. Requests beyond the limit fail with
// a non-retryable error. Use TrackAtMost with an SDK that would retry forever.
func TrackAtMost(ctx context.Context, most int) (context.Context, *Fate) {
	f := &Fate{most: int64(most)}
	return context.WithValue(ctx, fateKey{}, f), f
}

// Tracker is an HTTP transport that updates the Fate of each request. Install it beneath the SDK's
// layers, so that it sees requests to the store but not requests for access tokens.
type Tracker struct{ Base http.RoundTripper }

// notFoundBytes limits the text that Fate.NotFound returns.
const notFoundBytes = 1024

// RoundTrip implements http.RoundTripper.
func (t Tracker) RoundTrip(req *http.Request) (*http.Response, error) {
	f, ok := req.Context().Value(fateKey{}).(*Fate)
	if !ok {
		return t.Base.RoundTrip(req)
	}
	if n := f.requests.Add(1); f.most > 0 && n > f.most {
		return nil, fmt.Errorf("%d requests for one read were cut short; giving up", f.most)
	}
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { f.sent.Store(true) }}
	resp, err := t.Base.RoundTrip(req.WithContext(httptrace.WithClientTrace(req.Context(), trace)))
	if err == nil && resp.StatusCode == http.StatusNotFound {
		head, _ := io.ReadAll(io.LimitReader(resp.Body, notFoundBytes)) // a truncated 404 is still a 404
		f.mu.Lock()
		f.last = string(head)
		f.mu.Unlock()
		resp.Body = struct {
			io.Reader
			io.Closer
		}{io.MultiReader(strings.NewReader(string(head)), resp.Body), resp.Body}
	}
	return resp, err
}

// CloseIdleConnections is called by http.Client, and forwards the call to the base transport.
func (t Tracker) CloseIdleConnections() {
	if c, ok := t.Base.(interface{ CloseIdleConnections() }); ok {
		c.CloseIdleConnections()
	}
}

// Body is a response body that reports truncation as an error instead of io.EOF. Its errors are
// *objstore.Error values of kind ErrUnavailable.
type Body struct {
	store, key string
	r          io.ReadCloser
	left       int64
}

// NewBody returns a Body that expects exactly the given number of bytes from r. Closing the Body
// closes r.
func NewBody(store, key string, r io.ReadCloser, want int64) *Body {
	return &Body{store: store, key: key, r: r, left: want}
}

// Read implements io.Reader.
func (b *Body) Read(p []byte) (int, error) {
	n, err := b.r.Read(p)
	b.left -= int64(n)
	switch {
	case err == nil && b.left >= 0, err == io.EOF && b.left == 0:
		return n, err
	case err == io.EOF:
		err = io.ErrUnexpectedEOF
	case err == nil:
		err = fmt.Errorf("more bytes than announced")
	}
	return n, &objstore.Error{Store: b.store, Op: "get", Key: b.key, Kind: objstore.ErrUnavailable, Err: err}
}

// Close implements io.Closer.
func (b *Body) Close() error { return b.r.Close() }

// Arrived checks that the received bytes [from, to) match the requested range r, given the object's
// size. This detects servers that ignore ranges. On failure, kind is the Kind to use in an
// objstore.Error.
func Arrived(r objstore.Range, from, to, size int64) (kind, err error) {
	lo, hi, ok := r.Resolve(size)
	switch {
	case !ok:
		return objstore.ErrInvalid, fmt.Errorf("the range begins at %d, past the end of an object of %d bytes",
			r.Offset, size)
	case from != lo || to != hi:
		return objstore.ErrUnavailable, fmt.Errorf("the server returned the wrong range: "+
			"requested bytes %d to %d of %d, got %d to %d", lo, hi, size, from, to)
	}
	return nil, nil
}

// ContentRange parses a header such as "bytes 0-9/100" into a range [from, to) and the object's
// size. It also accepts "bytes 100-99/100", which some servers send for a range past the end.
func ContentRange(h string) (from, to, size int64, err error) {
	var last int64
	if n, e := fmt.Sscanf(h, "bytes %d-%d/%d", &from, &last, &size); n != 3 || e != nil || from < 0 ||
		last < from-1 || size <= last {
		return 0, 0, 0, fmt.Errorf("the server returned the wrong range: Content-Range is %q", h)
	}
	return from, last + 1, size, nil
}
