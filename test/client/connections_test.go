package client_test

import (
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// Close leaves no TCP connection behind: not those of the message path, and not those over which
// the nodes serve the store.
func TestCloseEndsEveryConnection(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client(func(cfg *btrlog.Config) { cfg.Store, cfg.Nodes = nil, []string{c.Address("n1")} })
	c.Create(client, "orders", btrlog.LogOptions{})
	w := c.Writer(client, "orders")
	lsn, err := w.Append(t.Context(), make([]byte, 1<<20)) // over HTTP to all nodes
	if err != nil {
		t.Fatal(err)
	}
	if err := w.Sync(t.Context(), lsn); err != nil {
		t.Fatal(err)
	}
	wait.For(t, "a connection to each node and one to the store", func() bool {
		return client.Stats().Connections >= 4
	})
	if err := client.Close(); err != nil {
		t.Fatal(err)
	}
	if n := client.Stats().Connections; n != 0 {
		t.Errorf("%d connections after Close", n)
	}
}

// A failed Connect closes its connection to a node that accepts but never replies.
func TestFailedConnectEndsItsConnection(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	var accepted atomic.Bool
	ended := make(chan error, 8)
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			accepted.Store(true)
			go func() {
				buf := make([]byte, 4096)
				for {
					conn.SetReadDeadline(time.Now().Add(2 * time.Minute))
					if _, err := conn.Read(buf); err != nil {
						conn.Close()
						ended <- err
						return
					}
				}
			}()
		}
	}()
	wait.For(t, "Connect dials before its timeout", func() bool {
		if _, err := btrlog.Connect(t.Context(), btrlog.Config{
			Nodes:   []string{l.Addr().String()},
			Timeout: 200 * time.Millisecond,
			Logger:  cluster.Logger(t),
		}); err == nil {
			t.Fatal("connected to a node that says nothing")
		}
		return accepted.Load()
	})
	if err, ok := (<-ended).(net.Error); ok && err.Timeout() {
		t.Fatalf("the connection is open although Connect has failed: %v", err)
	}
}
