package objtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/faulty"
)

type replyKey struct{}

// RunReplies answers every operation with each of [faulty.Replies] for the given cloud, and for a
// gateway. None may pass for a missing object, a failed condition or, except for a conflict, a
// working store. The function open must return a store that sends its requests through the
// transport. No server is needed.
func RunReplies(t *testing.T, cloud string, open func(http.RoundTripper) objstore.Store) {
	s := open(tripper(func(req *http.Request) (*http.Response, error) {
		return errorReply(req, req.Context().Value(replyKey{}).(faulty.Reply)), nil
	}))
	write := func(c objstore.Condition) func(context.Context) error {
		return func(ctx context.Context) error { _, err := s.Put(ctx, "k", []byte("v"), nil, c); return err }
	}
	read := func(r objstore.Range) func(context.Context) error {
		return func(ctx context.Context) error { _, _, err := s.Get(ctx, "k", r); return err }
	}
	ops := map[string]func(context.Context) error{
		"put": write(objstore.Always()), "create": write(objstore.IfAbsent()), "replace": write(objstore.IfMatch("1")),
		"get": read(objstore.Whole), "get a range": read(objstore.Range{Offset: 1, Length: 2}),
		"head":   func(ctx context.Context) error { _, err := s.Head(ctx, "k"); return err },
		"list":   func(ctx context.Context) error { _, err := s.List(ctx, "", "", 0); return err },
		"delete": func(ctx context.Context) error { return s.Delete(ctx, "k") },
	}
	var wg sync.WaitGroup // the SDKs pause between their attempts
	for _, reply := range faulty.Replies() {
		if reply.Cloud != cloud && reply.Cloud != "gateway" {
			continue
		}
		for name, do := range ops {
			wg.Go(func() {
				err := do(context.WithValue(t.Context(), replyKey{}, reply))
				var e *objstore.Error
				if errors.Is(err, objstore.ErrConflict) && reply.Status == http.StatusConflict {
					return
				}
				// A program of an earlier release takes an invalid read for a truncated object.
				if !errors.As(err, &e) || objstore.Answered(err) || e.Op == "get" && e.Kind == objstore.ErrInvalid {
					t.Errorf("%s, answered with %v: %v", name, reply, err)
				}
			})
		}
	}
	wg.Wait()
}

// errorReply encodes a reply as the cloud does.
func errorReply(req *http.Request, r faulty.Reply) *http.Response {
	resp := status(req, r.Status)
	body := "<Error><Code>" + r.Code + "</Code><Message>test</Message></Error>"
	switch {
	case r.Code == "":
		body = "no route"
	case r.Cloud == "azure":
		resp.Header.Set("X-Ms-Error-Code", r.Code)
	case strings.Contains(req.URL.Path, "/storage/v1/"):
		body = fmt.Sprintf(`{"error":{"code":%d,"message":"test","errors":[{"reason":%q}]}}`, r.Status, r.Code)
	}
	if req.Method != http.MethodHead {
		resp.Body = io.NopCloser(strings.NewReader(body))
	}
	return resp
}

// hidden checks that a gateway which answers the reads of an object with 404 does not make the
// object missing, and that a missing object is still recognised behind a gateway that drops the
// explanation.
func (r Remote) hidden(t *testing.T) {
	s := r.open(t, func(req *http.Request, next http.RoundTripper) (*http.Response, error) {
		if !writes(req) && strings.HasSuffix(req.URL.Path, "hidden") {
			return status(req, http.StatusNotFound), nil
		}
		return next.RoundTrip(req)
	})
	check := func(want error) {
		t.Helper()
		_, _, err := s.Get(t.Context(), "hidden", objstore.Whole)
		wantErr(t, "Get", err, want)
		_, err = s.Head(t.Context(), "hidden")
		wantErr(t, "Head", err, want)
	}
	check(objstore.ErrNotFound)
	put(t, s, "hidden", "body", objstore.IfAbsent())
	check(objstore.ErrUnavailable)
}

// changed checks that the server refuses an upload in which one byte changed on the way.
func (r Remote) changed(t *testing.T) {
	s := r.open(t, func(req *http.Request, next http.RoundTripper) (*http.Response, error) {
		if req.Body == nil || !writes(req) {
			return next.RoundTrip(req)
		}
		body, err := io.ReadAll(req.Body)
		if err := errors.Join(err, req.Body.Close()); err != nil {
			return nil, err
		}
		own := req.Clone(req.Context())
		own.Body = io.NopCloser(bytes.NewReader(bytes.Replace(body, []byte("intact"), []byte("intakt"), 1)))
		return next.RoundTrip(own)
	})
	_, err := s.Put(t.Context(), "k", []byte("an intact body"), nil, objstore.IfAbsent())
	if objstore.Answered(err) {
		t.Errorf("Put of a body that changed: %v", err)
	}
	_, err = s.Head(t.Context(), "k")
	wantErr(t, "Head", err, objstore.ErrNotFound)
}

// OverTLS puts a TLS server in front of the server at endpoint, until the test ends. It returns the
// new endpoint and a transport that trusts it. SDKs protect a request differently with TLS. If
// keepHost is set, the server sees the Host header that the client has sent and signed.
func OverTLS(t *testing.T, endpoint string, keepHost bool) (string, http.RoundTripper) {
	t.Helper()
	u, err := url.Parse(endpoint)
	if err != nil {
		t.Fatal(err)
	}
	back := &http.Transport{DisableCompression: true}
	front := httptest.NewTLSServer(&httputil.ReverseProxy{Transport: back, Rewrite: func(r *httputil.ProxyRequest) {
		r.Out.URL.Scheme = u.Scheme
		r.Out.URL.Host = u.Host
		if !keepHost {
			r.Out.Host = u.Host
		}
	}})
	t.Cleanup(back.CloseIdleConnections)
	t.Cleanup(front.Close)
	transport := front.Client().Transport.(*http.Transport)
	transport.DisableCompression = true
	transport.MaxIdleConnsPerHost = 64
	return front.URL + u.Path, transport
}
