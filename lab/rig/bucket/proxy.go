package bucket

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/httpstore"
)

// Distance is what makes a store slow. The zero value adds nothing.
type Distance struct {
	// Request is added to each request.
	Request time.Duration
}

// Request is an attempt that has reached a Proxy, whether or not the store has accepted it.
type Request struct {
	Method string // that of HTTP, or LIST
	Key    string // of a listing, the prefix
	// Condition is "absent" for a create, "match" for a compare-and-swap, and otherwise empty.
	Condition string
	Bytes     int64 // of the request's body
}

// Proxy stands in front of an object store, on loopback. It counts and delays the requests of any
// process, so a count does not depend on the code that it judges.
type Proxy struct {
	// URL is the proxy's address. If the store speaks S3, this is the endpoint.
	URL string

	behind http.Handler
	server *httptest.Server

	mu       sync.Mutex
	distance Distance
	requests []Request
}

// NewProxy serves a handler that speaks S3 or the protocol of package httpstore. The caller must
// close the proxy.
func NewProxy(behind http.Handler) *Proxy {
	p := &Proxy{behind: behind}
	p.server = httptest.NewUnstartedServer(http.HandlerFunc(p.serve))
	p.server.Config.Protocols = new(http.Protocols)
	p.server.Config.Protocols.SetHTTP1(true)
	p.server.Config.Protocols.SetUnencryptedHTTP2(true)
	p.server.Start()
	p.URL = p.server.URL
	return p
}

// NewStoreProxy is like NewProxy, for a store of this process. It never closes that store.
func NewStoreProxy(store objstore.Store) *Proxy {
	return NewProxy(httpstore.Handler(store, "", httpstore.HandlerOptions{}))
}

// NewS3Proxy is like NewProxy, for the S3 server at a host and port. The clients must put the
// bucket's name into the path.
func NewS3Proxy(address string) *Proxy {
	return NewProxy(&httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(&url.URL{Scheme: "http", Host: address})
			r.Out.Host = r.In.Host // the client's signature covers it
		},
		Transport: &http.Transport{MaxIdleConnsPerHost: 256, DisableCompression: true},
		// A client that is killed leaves its requests behind, which is not worth a message.
		ErrorLog: log.New(io.Discard, "", 0),
	})
}

// Close drops all connections, and waits until no request uses the store any more.
func (p *Proxy) Close() {
	p.server.CloseClientConnections()
	p.server.Close()
}

// SetDistance applies to the requests from now on.
func (p *Proxy) SetDistance(d Distance) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.distance = d
}

// Take returns the requests that have arrived since the last call, in order.
func (p *Proxy) Take() []Request {
	p.mu.Lock()
	defer p.mu.Unlock()
	taken := p.requests
	p.requests = nil
	return taken
}

func (p *Proxy) serve(w http.ResponseWriter, r *http.Request) {
	request := requestOf(r)
	p.mu.Lock()
	p.requests = append(p.requests, request)
	d := p.distance
	p.mu.Unlock()

	pause(r, d.Request)
	p.behind.ServeHTTP(w, r)
}

func requestOf(r *http.Request) Request {
	key, ok := strings.CutPrefix(r.URL.Path, httpstore.Path)
	if !ok {
		_, key, _ = strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/") // after the bucket's name
	}
	request := Request{Method: r.Method, Key: key, Bytes: max(r.ContentLength, 0)}
	switch {
	case r.Method == http.MethodGet && key == "":
		request.Method = "LIST"
		request.Key = r.URL.Query().Get("prefix")
	case r.Header.Get("If-None-Match") != "":
		request.Condition = "absent"
	case r.Header.Get("If-Match") != "":
		request.Condition = "match"
	}
	return request
}

// pause waits, and drops the connection if the client leaves first.
func pause(r *http.Request, d time.Duration) {
	if d <= 0 {
		return
	}
	select {
	case <-time.After(d):
	case <-r.Context().Done():
		panic(http.ErrAbortHandler)
	}
}
