package client_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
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

// hangsOnce accepts its first connection as the kernel does for a process that hangs, until the
// client gives that connection up.
type hangsOnce struct {
	net.Listener
	once sync.Once
}

func (l *hangsOnce) Accept() (net.Conn, error) {
	l.once.Do(func() {
		if conn, err := l.Listener.Accept(); err == nil {
			_, _ = io.Copy(io.Discard, conn)
			_ = conn.Close()
		}
	})
	return l.Listener.Accept()
}

func TestConnectWaitsForANodeThatMissesItsPings(t *testing.T) {
	t.Parallel()
	srv := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "awake again", http.StatusTeapot)
	}))
	srv.Listener = &hangsOnce{Listener: srv.Listener}
	srv.Config.Protocols = new(http.Protocols)
	srv.Config.Protocols.SetUnencryptedHTTP2(true)
	srv.Start()
	defer srv.Close()
	config := btrlog.Config{Nodes: []string{srv.Listener.Addr().String()}, Timeout: 2 * time.Minute}
	if _, err := btrlog.Connect(cluster.Patient(t), config); !cluster.Mentions("awake again")(err) {
		t.Errorf("Connect did not wait for the node's answer: %v", err)
	}
}
