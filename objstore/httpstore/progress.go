package httpstore

import (
	"context"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"time"

	"github.com/btrlog/btrlog/internal/base/timelimit"
)

// A client cannot see that a node is still busy with a large body on its way to or from the store.
// So the node tells it with interim replies, and each one restarts the client's time limits.

// progressEvery is the shortest interval between two interim replies.
const progressEvery = time.Second

// tellProgress returns a context whose transfers are reported to the client, if it has asked for
// that. Call stop before any other use of w.
func tellProgress(w http.ResponseWriter, r *http.Request) (_ context.Context, stop func()) {
	if r.Header.Get(headerProgress) == "" {
		return r.Context(), func() {}
	}
	told := time.Now()
	return timelimit.OnMoved(r.Context(), func() {
		if time.Since(told) >= progressEvery {
			told = time.Now()
			w.WriteHeader(http.StatusProcessing)
		}
	})
}

// hearProgress makes the interim replies to a request count as progress of ctx.
func hearProgress(ctx context.Context, trace *httptrace.ClientTrace) {
	trace.Got1xxResponse = func(status int, _ textproto.MIMEHeader) error {
		if status == http.StatusProcessing {
			timelimit.Moved(ctx)
		}
		return nil
	}
}
