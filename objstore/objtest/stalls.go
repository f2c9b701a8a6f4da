package objtest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"testing"
	"testing/synctest"
	"time"

	"github.com/btrlog/btrlog/objstore"
)

// RunStalls checks that a backend gives up on a server that stops answering: before the headers of
// its reply, or within its body. The function open must return a store that sends all its requests
// to the given transport. The test runs on a simulated clock, and uses no network.
func RunStalls(t *testing.T, open func(http.RoundTripper) objstore.Store) {
	for _, status := range []int{0, http.StatusOK, http.StatusNotFound, http.StatusInternalServerError} {
		t.Run(fmt.Sprint("status ", status), func(t *testing.T) {
			s := open(tripper(func(req *http.Request) (*http.Response, error) { return stall(req, status) }))
			synctest.Test(t, func(t *testing.T) { wantEnd(t, s) })
		})
	}
}

// wantEnd makes each kind of request, and expects it to end by itself without a verdict on the
// object. A write may succeed, if the headers say all that the backend needs.
func wantEnd(t *testing.T, s objstore.Store) {
	for name, request := range map[string]func(context.Context) error{
		"put": func(ctx context.Context) error {
			_, err := s.Put(ctx, "k", make([]byte, 1<<20), nil, objstore.IfAbsent())
			return err
		},
		"get": func(ctx context.Context) error {
			_, _, err := objstore.ReadAll(ctx, s, "k", 1<<20)
			return err
		},
		"list": func(ctx context.Context) error {
			_, err := s.List(ctx, "", "", 0)
			return err
		},
		"delete": func(ctx context.Context) error { return s.Delete(ctx, "k") },
	} {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		err := request(ctx)
		switch read := name == "get" || name == "list"; {
		case ctx.Err() != nil:
			t.Errorf("%s still waited after an hour; want it to give up: %v", name, err)
		case errors.Is(err, context.Canceled):
			t.Errorf("%s: %v; want an error that does not blame the caller", name, err)
		case objstore.Answered(err) && (read || err != nil):
			t.Errorf("%s: %v; want a failure that says nothing about the object", name, err)
		}
		cancel()
	}
}

// stall answers with a status and headers, but never sends the body. With status 0, it does not
// even read the request.
func stall(req *http.Request, code int) (*http.Response, error) {
	ctx := req.Context()
	if trace := httptrace.ContextClientTrace(ctx); trace != nil && trace.GotConn != nil {
		trace.GotConn(httptrace.GotConnInfo{})
	}
	if code == 0 {
		<-ctx.Done()
		status(req, code) // closes the request's body
		return nil, ctx.Err()
	}
	resp := status(req, code)
	resp.ContentLength = 100
	resp.Header = http.Header{"Content-Length": {"100"}, "Etag": {`"1"`}, "X-Goog-Generation": {"1"}}
	resp.Body = io.NopCloser(silence{ctx})
	return resp, nil
}

// silence is a body of which no byte arrives.
type silence struct{ ctx context.Context }

func (s silence) Read([]byte) (int, error) {
	<-s.ctx.Done()
	return 0, s.ctx.Err()
}
