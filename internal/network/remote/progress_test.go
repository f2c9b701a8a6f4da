package remote

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"
)

// trickle passes on one byte just before each timeout.
type trickle struct {
	from  io.Reader
	req   *http.Request
	pause time.Duration
}

func (t trickle) Read(p []byte) (int, error) {
	<-time.After(t.pause - time.Second)
	if err := t.req.Context().Err(); err != nil {
		return 0, err
	}
	return iotest.OneByteReader(t.from).Read(p)
}

// slowEcho is a server that reads a request, and sends it back, as slowly as it may.
type slowEcho struct{}

func (slowEcho) RoundTrip(req *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(trickle{from: req.Body, req: req, pause: HeaderTimeout})
	if err != nil {
		return nil, err
	}
	reply := trickle{from: strings.NewReader(string(body)), req: req, pause: BodyTimeout}
	return &http.Response{Body: io.NopCloser(reply)}, nil
}

func TestSlowTransferIsNoStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const sent = "every byte is progress"
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPut, "http://127.0.0.1", strings.NewReader(sent))
		if err != nil {
			t.Fatal(err)
		}
		resp, err := Watchful{Base: slowEcho{}}.RoundTrip(req)
		if err != nil {
			t.Fatalf("a slow upload: %v", err)
		}
		defer func() { _ = resp.Body.Close() }()
		<-time.After(time.Hour) // the consumer's own time does not count
		if got, err := io.ReadAll(resp.Body); err != nil || string(got) != sent {
			t.Errorf("a slow download gave %q, %v; want %q", got, err, sent)
		}
	})
}
