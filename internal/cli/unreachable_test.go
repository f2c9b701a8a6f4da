package cli

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

func TestAProbeTellsWhoListens(t *testing.T) {
	for _, c := range []struct {
		code int
		body string
		want listener
	}{
		{200, `{"status": "ok"}`, runningNode},
		{503, `{"status": "failing", "problems": [{"kind": "shard_stuck"}]}`, runningNode},
		{503, "no healthy upstream", nobody},
		{404, "not found", otherServer},
		{200, "<html>", otherServer},
		{200, "{}", otherServer},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(c.code)
			_, _ = io.WriteString(w, c.body)
		}))
		if got := new(Login).probe(t.Context(), server.Listener.Addr().String()); got != c.want {
			t.Errorf("%d %s: %d, want %d", c.code, c.body, got, c.want)
		}
		server.Close()
	}
}

// The kernel accepts connections for a process that hangs.
func TestASilentServerIsNotAWrongServer(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	c := Connection{Timeout: 50 * time.Millisecond}
	lost := errors.Join(errors.New("http2: client connection lost"), context.DeadlineExceeded)
	if got := c.adviceOnNodes(t.Context(), []string{l.Addr().String()}, lost); !strings.Contains(got, "--store URL") {
		t.Errorf("the advice is %q; want it to suggest --store URL", got)
	}
}
