package httpstore

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/network/lifesign"
	"github.com/btrlog/btrlog/objstore"
)

// Options configures the client returned by [New]. The zero value is ready to use.
type Options struct {
	// DialTimeout limits the time to connect and complete the first exchange. The default is 2 s.
	DialTimeout time.Duration
	// RequestTimeout limits how long each attempt waits for a node's response headers. The default
	// is 10 s. A PUT gets one extra second per MiB of body. The limit restarts while a large body
	// moves to the node, or between the node and its store. If all n nodes hang, a write may take n
	// times as long.
	RequestTimeout time.Duration
	// IdleTimeout limits the wait for the next bytes of a response body. The default is 10 s.
	IdleTimeout time.Duration
	// TLS configures https connections. If it is nil, the system's root certificates are used.
	TLS *tls.Config
	// WrapTLS, if not nil, receives the transport for https URLs and returns the one to use. It can
	// add credentials, for example. The returned transport must not repeat a request that may have
	// been sent.
	WrapTLS func(*http.Transport) Transport
	// DialContext, if not nil, opens the connections to the nodes, for example through a tunnel.
	DialContext func(ctx context.Context, network, address string) (net.Conn, error)
}

// Transport is the part of http.Transport that a Store uses.
type Transport interface {
	http.RoundTripper
	CloseIdleConnections()
}

// maxResumes limits how often one Get resumes a truncated body.
const maxResumes = 3

// New returns a Store that sends requests to the nodes at baseURLs, such as http://10.0.0.1:7070.
// All nodes must serve the same store. New does not connect to them.
//
// The Store uses one node until that node fails, and then moves to the next node that replies
// promptly. To spread the load, give each client the URLs in a different order. A read that fails
// or takes over a second moves on to the next node, and tries each node at most once. A failed
// write is sent to the next node only if the write was certainly not applied. If the write may have
// been applied, it fails with ErrUnknown. If a node denies a request, the Store also tries the next
// node. The request fails with ErrDenied only if a majority of the nodes deny it, or if it exceeds
// a quota.
//
// For http URLs, the Store uses unencrypted HTTP/2 if the node supports it, and HTTP/1.1 otherwise.
// The Store does not use proxies or follow redirects. The nodes enforce the limits in
// [HandlerOptions].
//
// The Store is safe for concurrent use. Close all readers before closing the Store.
func New(baseURLs []string, o Options) (objstore.Store, error) {
	if len(baseURLs) == 0 {
		return nil, errors.New("httpstore: no node given; name at least one, for example http://10.0.0.1:7070")
	}
	if o.DialTimeout == 0 {
		o.DialTimeout = 2 * time.Second
	}
	if o.RequestTimeout == 0 {
		o.RequestTimeout = 10 * time.Second
	}
	if o.IdleTimeout == 0 {
		o.IdleTimeout = 10 * time.Second
	}
	s := &Store{options: o}
	s.dialer.Dialer = net.Dialer{Timeout: o.DialTimeout, KeepAlive: 15 * time.Second}
	s.dialer.Through = o.DialContext
	for i, b := range baseURLs {
		base, err := checkBase(b)
		if err != nil {
			return nil, fmt.Errorf("httpstore: node %d of %d: %w", i+1, len(baseURLs), err)
		}
		s.given = append(s.given, newNode(base))
	}
	s.nodes.Store(&s.given)
	s.name = s.given[0].base + Path
	if n := len(s.given) - 1; n > 0 {
		s.name += fmt.Sprintf(" (and %d more nodes)", n)
	}
	s.http1 = s.transport(func(p *http.Protocols) { p.SetHTTP1(true) })
	s.http2 = s.transport(func(p *http.Protocols) { p.SetUnencryptedHTTP2(true) })
	secure := s.transport(func(p *http.Protocols) { p.SetHTTP1(true); p.SetHTTP2(true) })
	if s.tls = secure; o.WrapTLS != nil {
		s.tls = o.WrapTLS(secure)
	}
	return s, nil
}

// checkBase validates a base URL. Its errors omit the URL, which may contain credentials.
func checkBase(raw string) (string, error) {
	u, err := url.Parse(raw)
	switch {
	case err != nil, u.Scheme != "http" && u.Scheme != "https", u.Host == "", u.Opaque != "":
		return "", errors.New("the URL is not of the form http://host:port")
	case u.User != nil, u.RawQuery != "", u.Fragment != "":
		return "", errors.New("the URL has a user, query or fragment; give http://host:port alone")
	}
	return strings.TrimSuffix(u.Scheme+"://"+u.Host+u.EscapedPath(), "/"), nil
}

// Store is the client; see [New].
type Store struct {
	name    string
	options Options
	given   []*node
	nodes   atomic.Pointer[[]*node] // the given nodes, and then the fallbacks
	// preferred is the node that the next request tries first. Nil means the first one.
	preferred         atomic.Pointer[node]
	http1, http2, tls Transport
	dialer            Dialer
	closed            atomic.Bool
	cluster           atomic.Pointer[string] // see StayWith
	// slowest is the time.Duration that the winner of the last race took; see patience.
	slowest atomic.Int64
}

type node struct {
	base   string // no slash at its end
	secure bool
	// protocol is detected by the first request and reset after each failure, because the node may
	// restart with a different version.
	protocol atomic.Int32
}

const (
	protocolUnknown = iota
	protocolHTTP1
	protocolHTTP2
	protocolTLS // HTTP/1.1 or HTTP/2, as negotiated
)

func (s *Store) transport(set func(*http.Protocols)) *http.Transport {
	p := new(http.Protocols)
	set(p)
	idle := time.Minute
	if !p.HTTP1() {
		idle = 0 // the server ends the connection; this timer would keep a closed one in memory
	}
	t := &http.Transport{
		DialContext:            s.dialer.DialContext,
		TLSHandshakeTimeout:    s.options.DialTimeout,
		TLSClientConfig:        s.options.TLS,
		Protocols:              p,
		DisableCompression:     true,
		MaxIdleConnsPerHost:    16,
		IdleConnTimeout:        idle,
		ExpectContinueTimeout:  time.Second,
		MaxResponseHeaderBytes: 2 * maxMetadataBytes,
		// Many requests share a connection, so detect a dead one before they all time out.
		HTTP2: &http.HTTP2Config{
			SendPingTimeout:  5 * time.Second,
			PingTimeout:      5 * time.Second,
			WriteByteTimeout: 10 * time.Second,
		},
	}
	lifesign.Require(t)
	return t
}

func newNode(base string) *node { return &node{base: base, secure: strings.HasPrefix(base, "https:")} }

// SetFallbacks names more nodes to try, after those that New was given. It replaces the fallbacks
// of an earlier call, and ignores malformed URLs.
func (s *Store) SetFallbacks(baseURLs []string) {
	old, nodes := *s.nodes.Load(), slices.Clone(s.given)
	for _, raw := range baseURLs {
		base, err := checkBase(raw)
		same := func(n *node) bool { return n.base == base }
		switch i := slices.IndexFunc(old, same); {
		case err != nil || slices.ContainsFunc(nodes, same):
		case i >= 0:
			nodes = append(nodes, old[i])
		default:
			nodes = append(nodes, newNode(base))
		}
	}
	s.nodes.Store(&nodes)
}

// inTurn returns the nodes, and the index of the one to try first.
func (s *Store) inTurn() (nodes []*node, first int) {
	nodes = *s.nodes.Load()
	return nodes, max(0, slices.Index(nodes, s.preferred.Load()))
}

// String names the first node.
func (s *Store) String() string { return s.name }

// Close closes all connections.
func (s *Store) Close() error {
	s.closed.Store(true)
	s.closeIdle()
	s.dialer.CloseAll()
	return nil
}

// Connections returns how many TCP connections are open.
func (s *Store) Connections() int { return s.dialer.Open() }

func (s *Store) closeIdle() {
	s.http1.CloseIdleConnections()
	s.http2.CloseIdleConnections()
	s.tls.CloseIdleConnections()
}

func (s *Store) err(op, key string, kind, cause error) error {
	return &objstore.Error{Store: s.name, Op: op, Key: key, Kind: kind, Err: cause}
}

func (s *Store) check(ctx context.Context, op, key string) error {
	if err := objstore.CheckKey(key); err != nil {
		return s.err(op, key, objstore.ErrInvalid, err)
	}
	return objstore.CheckContext(ctx, s.name, op, key)
}

// Put implements objstore.Store.
func (s *Store) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, cond objstore.Condition,
) (objstore.Info, error) {
	if err := objstore.CheckPut(s.name, key, body, meta); err != nil {
		return objstore.Info{}, err
	}
	if err := objstore.CheckContext(ctx, s.name, "put", key); err != nil {
		return objstore.Info{}, err
	}
	h := make(http.Header)
	h.Set(headerChecksum, checksum(body))
	if len(meta) != 0 {
		setMetadata(h, meta)
	}
	if etag, ok := cond.Match(); ok {
		h.Set("If-Match", quoteETag(etag))
	} else if cond.IsIfAbsent() {
		h.Set("If-None-Match", "*")
	}
	b := &sharedBody{bytes: body}
	// The transport may read the body even after Put has returned and the caller has reused it.
	defer b.detach()
	a, err := s.send(ctx,
		request{op: "put", key: key, method: http.MethodPut, path: escapeKey(key), header: h, body: b, write: true})
	if err != nil {
		return objstore.Info{}, err
	}
	defer a.Close()
	info, err := readInfo(a.resp.Header, key)
	if err == nil && info.Size != int64(len(body)) {
		err = fmt.Errorf("%d bytes are stored, %d were sent", info.Size, len(body))
	}
	if err != nil {
		return objstore.Info{}, s.err("put", key, objstore.ErrUnknown, a.malformed(err))
	}
	return info, nil
}

// Delete implements objstore.Store.
func (s *Store) Delete(ctx context.Context, key string) error {
	if err := s.check(ctx, "delete", key); err != nil {
		return err
	}
	a, err := s.send(ctx, request{op: "delete", key: key, method: http.MethodDelete, path: escapeKey(key), write: true})
	if err == nil {
		a.Close()
	}
	return err
}

// Head implements objstore.Store.
func (s *Store) Head(ctx context.Context, key string) (objstore.Info, error) {
	if err := s.check(ctx, "head", key); err != nil {
		return objstore.Info{}, err
	}
	a, err := s.send(ctx, request{op: "head", key: key, method: http.MethodHead, path: escapeKey(key)})
	if err != nil {
		return objstore.Info{}, err
	}
	defer a.Close()
	info, err := readInfo(a.resp.Header, key)
	if err != nil {
		return objstore.Info{}, s.err("head", key, objstore.ErrUnavailable, a.malformed(err))
	}
	return info, nil
}

// List implements objstore.Store.
func (s *Store) List(ctx context.Context, prefix, startAfter string, limit int) (objstore.Page, error) {
	limit, err := objstore.CheckList(s.name, prefix, limit)
	if err != nil {
		return objstore.Page{}, err
	}
	if err := objstore.CheckContext(ctx, s.name, "list", prefix); err != nil {
		return objstore.Page{}, err
	}
	if len(prefix) > objstore.MaxKeyBytes {
		return objstore.Page{}, nil // no key is that long
	}
	// Bytes beyond the maximum key length cannot affect a comparison with a key.
	startAfter = startAfter[:min(len(startAfter), objstore.MaxKeyBytes+1)]
	query := "?prefix=" + escape(prefix, "") + "&after=" + escape(startAfter, "") + "&limit=" + strconv.Itoa(limit)
	var page objstore.Page
	a, err := s.send(ctx, request{
		op:     "list",
		key:    prefix,
		method: http.MethodGet,
		path:   query,
		accept: func(a *response) (err error) {
			page, err = readPage(a, prefix, startAfter, limit)
			return err
		},
	})
	if err != nil {
		return objstore.Page{}, err
	}
	a.Close()
	return page, nil
}

// readPage decodes a page and checks it against the request. A listing that silently skips or
// repeats keys could make a log appear shorter than it is.
func readPage(a *response, prefix, after string, limit int) (objstore.Page, error) {
	text, err := a.readAll(maxPageBytes)
	if err != nil {
		return objstore.Page{}, err
	}
	var r pageReply
	if err := json.Unmarshal(text, &r); err != nil {
		return objstore.Page{}, err
	}
	if len(r.Objects) > limit || r.More && len(r.Objects) == 0 {
		return objstore.Page{}, fmt.Errorf("a page of %d objects for a limit of %d, more: %v",
			len(r.Objects), limit, r.More)
	}
	page := objstore.Page{More: r.More}
	for _, o := range r.Objects {
		if !strings.HasPrefix(o.Key, prefix) || o.Key <= after || o.Size < 0 || objstore.CheckKey(o.Key) != nil {
			return objstore.Page{}, fmt.Errorf("%q of %d bytes cannot follow %q in a listing of %q",
				o.Key, o.Size, after, prefix)
		}
		after = o.Key
		page.Objects = append(page.Objects,
			objstore.Info{Key: o.Key, Size: o.Size, ETag: string(o.ETag), Modified: o.Modified, Cold: o.Cold})
	}
	return page, nil
}
