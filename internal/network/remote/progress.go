package remote

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/base/timelimit"
)

// BodyTimeout limits the wait for the next bytes of a reply's body.
const BodyTimeout = 15 * time.Second

// ErrStalled is the cause of a request that [Watchful] has ended.
var ErrStalled = errors.New("the request made no progress")

// Watchful is an HTTP transport that ends a request which has stopped making progress. Go's own
// transport limits only the connection and the wait for the headers. It would wait for ever for a
// server that stops reading an upload, or stops sending a body.
//
// Until the headers arrive, each step has HeaderTimeout: to get a connection, to send the next
// bytes of the body, and to begin the reply. Then each read of the body has BodyTimeout. The time
// between two reads does not count, so a transfer may be as slow as its consumer. An upload is
// reported as objstore.Progress.
type Watchful struct{ Base http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (t Watchful) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(retry.HideCause(req.Context()))
	sending := newWatchdog(HeaderTimeout, cancel)
	req = req.WithContext(ctx)
	if req.Body != nil && req.Body != http.NoBody {
		req.Body = &watchedUpload{Closer: req.Body, body: timelimit.Metered(ctx, req.Body), dog: sending}
	}
	resp, err := t.Base.RoundTrip(req)
	sending.dismiss()
	if err != nil {
		err = stallOr(ctx, err)
		cancel(nil)
		return nil, err
	}
	receiving := newWatchdog(BodyTimeout, cancel)
	receiving.timer.Stop()
	resp.Body = &watchedReply{body: resp.Body, dog: receiving, ctx: ctx, cancel: cancel}
	return resp, nil
}

// CloseIdleConnections is called by http.Client, and forwards the call to the base transport.
func (t Watchful) CloseIdleConnections() { Tracker(t).CloseIdleConnections() }

// stallOr returns the stall that has ended ctx, or else err. The transport would report a stall as
// context.Canceled, which callers take for their own doing.
func stallOr(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); errors.Is(cause, ErrStalled) {
		return cause
	}
	return err
}

// watchdog cancels a request unless it is fed in time.
type watchdog struct {
	limit time.Duration
	timer *time.Timer

	mu        sync.Mutex
	dismissed bool
}

func newWatchdog(limit time.Duration, cancel context.CancelCauseFunc) *watchdog {
	bite := func() { cancel(fmt.Errorf("%w for %v", ErrStalled, limit)) }
	return &watchdog{limit: limit, timer: time.AfterFunc(limit, bite)}
}

func (w *watchdog) feed() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.dismissed {
		w.timer.Reset(w.limit)
	}
}

// dismiss stops the watchdog for good. A transport may read an upload even after the reply.
func (w *watchdog) dismiss() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.dismissed = true
	w.timer.Stop()
}

// watchedUpload counts each read as progress, because the transport has then sent the bytes before.
type watchedUpload struct {
	io.Closer
	body io.Reader
	dog  *watchdog
}

func (u *watchedUpload) Read(p []byte) (int, error) {
	n, err := u.body.Read(p)
	u.dog.feed()
	return n, err
}

type watchedReply struct {
	body   io.ReadCloser
	dog    *watchdog
	ctx    context.Context
	cancel context.CancelCauseFunc
}

func (r *watchedReply) Read(p []byte) (int, error) {
	r.dog.feed()
	n, err := r.body.Read(p)
	r.dog.timer.Stop()
	if err != nil && err != io.EOF {
		err = stallOr(r.ctx, err)
	}
	return n, err
}

func (r *watchedReply) Close() error {
	defer r.cancel(nil)
	defer r.dog.dismiss()
	r.dog.feed() // a transport may read the rest, to keep its connection
	return r.body.Close()
}
