package watchcmd

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/ops/dashboard"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// viewerOf returns a viewer of servers that never gives one of them up.
func viewerOf(t *testing.T, servers ...http.HandlerFunc) *viewer {
	v := &viewer{transport: &http.Transport{DisableKeepAlives: true}, timeout: time.Hour}
	for _, serve := range servers {
		s := httptest.NewServer(serve)
		t.Cleanup(s.Close)
		v.learn(s.Listener.Addr().String())
	}
	return v
}

func browse(t *testing.T, v *viewer, name string) (status int, body string) {
	ctx, cancel := context.WithTimeout(t.Context(), wait.Patience)
	defer cancel()
	reply := httptest.NewRecorder()
	v.proxy("secret").ServeHTTP(reply, httptest.NewRequestWithContext(ctx, http.MethodGet, "/secret/"+name, nil))
	return reply.Code, reply.Body.String()
}

func replying(status int, text string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { http.Error(w, text, status) }
}

func TestAnotherNodeTakesOverFromThoseThatHang(t *testing.T) {
	hang := func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }
	v := viewerOf(t, hang, hang, replying(http.StatusOK, "the view"))
	living := v.addresses[2]
	if status, body := browse(t, v, "view"); status != http.StatusOK || body != "the view\n" {
		t.Errorf("%d: %s", status, body)
	}
	if v.addresses[0] != living {
		t.Errorf("the next request goes to %v, but only %s answers", v.addresses, living)
	}
}

func TestThePageLoadsWhileNoNodeServes(t *testing.T) {
	v := viewerOf(t, replying(http.StatusServiceUnavailable, "the node is starting"))
	if status, body := browse(t, v, ""); status != http.StatusOK || !strings.Contains(body, `data-origin="command"`) {
		t.Errorf("the page: %d: %.200s", status, body)
	}
	if status, body := browse(t, v, "view"); status != http.StatusBadGateway || !strings.Contains(body, "is starting") {
		t.Errorf("the view: %d: %s", status, body)
	}
}

func TestNoNodeIsBlamedForTheStore(t *testing.T) {
	const why = "the object store is down"
	var asked atomic.Int32
	storeless := func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == dashboard.LogPath {
			asked.Add(1)
			http.Error(w, why, dashboard.StatusNoMetadata)
		}
	}
	v := viewerOf(t, replying(http.StatusServiceUnavailable, "the node is starting"), storeless, storeless, storeless)
	if status, body := browse(t, v, "log"); status != dashboard.StatusNoMetadata || body != why+"\n" ||
		asked.Load() != 2 {
		t.Errorf("%d after asking %d nodes: %s", status, asked.Load(), body)
	}
	if err := v.get(t.Context(), dashboard.LogPath, new(dashboard.LogReply)); err == nil || err.Error() != why {
		t.Errorf("a command gets %v", err)
	}
	if status, body := browse(t, viewerOf(t, storeless, replying(http.StatusOK, "")), "log"); status != http.StatusOK {
		t.Errorf("if only one node lacks the store: %d: %s", status, body)
	}
}
