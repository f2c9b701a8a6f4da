package client_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// Connect waits for a slow or starting node. If it times out, the error gives that reason.
func TestConnectWaitsForStartingNode(t *testing.T) {
	var asked atomic.Int32
	srv := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if n := asked.Add(1); n == 1 {
			<-r.Context().Done()
			return
		} else if n < 3 {
			http.Error(w, "the node is starting: recovering", http.StatusServiceUnavailable)
			return
		}
		http.Error(w, "another kind of trouble", http.StatusTeapot)
	}))
	srv.Config.Protocols = new(http.Protocols)
	srv.Config.Protocols.SetUnencryptedHTTP2(true) // what nodes speak
	srv.Start()
	defer srv.Close()
	address := strings.TrimPrefix(srv.URL, "http://")
	_, err := btrlog.Connect(cluster.Patient(t), btrlog.Config{Nodes: []string{address}})
	if !errors.Is(err, btrlog.ErrUnavailable) || !strings.Contains(err.Error(), "another kind of trouble") ||
		asked.Load() != 3 {
		t.Errorf("asked %d times: %v", asked.Load(), err)
	}

	asked.Store(-1 << 30)
	err = cluster.TimesOut(t, 200*time.Millisecond, cluster.Mentions("recovering"), func(ctx context.Context) error {
		_, err := btrlog.Connect(ctx, btrlog.Config{Nodes: []string{address}})
		return err
	})
	if !errors.Is(err, btrlog.ErrUnavailable) || !strings.Contains(err.Error(), "the node is starting: recovering") {
		t.Errorf("with a deadline: %v", err)
	}
}
