package faults_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/node/mover"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// namedCluster starts three nodes that advertise the name localhost, and writes 50 records to the
// log "orders".
func namedCluster(t *testing.T) (*cluster.Cluster, *btrlog.Writer) {
	c := cluster.NewPlain(t, func(cfg *node.Config) {
		cfg.Advertise = "localhost"
		cfg.Shards = 1
	}, "n1", "n2", "n3")
	client := c.Client(resolvesTo("127.0.0.1"))
	c.Create(client, "orders", btrlog.LogOptions{})
	w := c.Writer(client, "orders")
	cluster.Fill(t, w, 50)
	wait.For(t, "all nodes have the records", func() bool {
		return committed(c, "n1", "orders") == 50 && committed(c, "n2", "orders") == 50 &&
			committed(c, "n3", "orders") == 50
	})
	return c, w
}

// resolvesTo makes a client find these addresses under every name.
func resolvesTo(addresses ...string) func(*btrlog.Config) {
	return func(cfg *btrlog.Config) {
		type lookup = func(context.Context, string, string) ([]netip.Addr, error)
		*cluster.Private[lookup](cfg, "lookupIP") = func(context.Context, string, string) (ips []netip.Addr, _ error) {
			for _, a := range addresses {
				ips = append(ips, netip.MustParseAddr(a))
			}
			return ips, nil
		}
	}
}

// gate forwards HTTP requests from one address to another, each after hold has returned.
func gate(t *testing.T, at, behind string, hold func(*http.Request)) {
	l, err := net.Listen("tcp", at)
	cluster.Must(t, err)
	var h2 http.Protocols
	h2.SetUnencryptedHTTP2(true)
	back := &http.Transport{Protocols: &h2}
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: behind})
	proxy.Transport = back
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	s := &http.Server{Protocols: &h2, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		hold(r)
		proxy.ServeHTTP(w, r)
	})}
	go func() { _ = s.Serve(l) }() // it ends with Close
	t.Cleanup(func() {
		_ = s.Close()
		back.CloseIdleConnections()
	})
}

// gatedClient returns a client whose requests to the nodes of a namedCluster each wait for hold.
func gatedClient(c *cluster.Cluster, hold func(ctx context.Context, node string)) *btrlog.Client {
	for name, port := range c.Ports {
		gate(c.T, fmt.Sprintf("127.0.0.12:%d", port), c.Address(name),
			func(r *http.Request) { hold(r.Context(), name) })
	}
	return c.Client(resolvesTo("127.0.0.12"))
}

// No read waits for a hung node, whichever node it is. Each call has less time than a node gets to
// reply, and may be repeated on a busy machine.
func TestReadsPassAHungNode(t *testing.T) {
	t.Parallel()
	c, w := namedCluster(t)
	var hung atomic.Value
	client := gatedClient(c, func(ctx context.Context, node string) {
		if hung.Load() == node {
			<-ctx.Done()
		}
	})
	for name := range c.Nodes {
		hung.Store(name)
		last := cluster.Fill(t, w, 5)
		for what, call := range map[string]func(context.Context, *btrlog.Reader) bool{
			"Tail": func(ctx context.Context, r *btrlog.Reader) bool {
				tail, err := r.Tail(ctx)
				if err == nil && tail != last {
					t.Fatalf("tail %d, want %d", tail, last)
				}
				return err == nil
			},
			"Read": func(ctx context.Context, r *btrlog.Reader) bool {
				data, err := r.Read(ctx, last, nil)
				return err == nil && string(data) == string(cluster.Payload(last))
			},
			"Scan": func(ctx context.Context, r *btrlog.Reader) bool {
				var end btrlog.LSN
				for rec := range r.Scan(ctx, 1, 0) {
					end = rec.LSN
				}
				return end == last
			},
		} {
			wait.For(t, what+" does without "+name, func() bool {
				ctx, cancel := context.WithTimeout(t.Context(), 900*time.Millisecond)
				defer cancel()
				return call(ctx, c.Reader(client, "orders")) && ctx.Err() == nil
			})
		}
	}
}

// A follower leaves the node that it waits for if that node hangs. The new record must come before
// the poll's own limit, and the attempt may be repeated on a busy machine.
func TestFollowerLeavesAHungNode(t *testing.T) {
	t.Parallel()
	c, w := namedCluster(t)
	var hung atomic.Value
	for name, port := range c.Ports {
		id := c.Nodes[name].Cluster()
		gate(t, fmt.Sprintf("127.0.0.12:%d", port), c.Address(name), func(r *http.Request) {
			body, _ := io.ReadAll(r.Body) // a part of a body is no poll
			r.Body = io.NopCloser(bytes.NewReader(body))
			_, m, _ := wire.ReadMessage(bytes.NewReader(body), id, 1<<20)
			if read, ok := m.(*protocol.Read); ok && read.From != 0 && read.WaitAbove != 0 {
				hung.CompareAndSwap("", name)
			}
			if hung.Load() == name {
				<-r.Context().Done()
			}
		})
	}
	client := c.Client(resolvesTo("127.0.0.12"))
	wait.For(t, "the follower does without its node", func() bool {
		hung.Store("")
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		from := w.Committed()
		for rec, err := range c.Reader(client, "orders").Follow(ctx, from) {
			if err != nil || rec.LSN > from {
				return err == nil
			}
			wait.For(t, "a node hangs", func() bool { return hung.Load() != "" || ctx.Err() != nil })
			cluster.Fill(t, w, 1)
		}
		return false
	})
}

// A lying node and an honest one are a read quorum. That the third is slower does not make the lie
// true (LY8).
func TestQuickLiarIsNotBelieved(t *testing.T) {
	t.Parallel()
	c, _ := namedCluster(t)
	falsify(c, "n1", sets(1e9, stateWatermark))
	var asked atomic.Int32
	askedAgain := make(chan struct{})
	r := c.Reader(gatedClient(c, func(ctx context.Context, node string) {
		if node == "n1" && asked.Add(1) == 2 {
			close(askedAgain)
		} else if node == "n3" {
			select {
			case <-askedAgain:
			case <-ctx.Done():
			}
		}
	}), "orders")
	if tail, err := r.Tail(cluster.Patient(t)); tail != 50 || err != nil || r.Committed() != 50 {
		t.Errorf("tail %d, committed %d, want 50: %v", tail, r.Committed(), err)
	}
}

// Nodes that need longer than a request's first limit are heard in a later round.
func TestSlowNodesAreHeardInTheEnd(t *testing.T) {
	t.Parallel()
	c, _ := namedCluster(t)
	client := gatedClient(c, func(ctx context.Context, _ string) {
		select {
		case <-time.After(conn.AskTimeout * 11 / 10):
		case <-ctx.Done():
		}
	})
	tailer := c.Reader(client, "orders")
	tail := make(chan btrlog.LSN, 1)
	ctx := cluster.Patient(t)
	go func() {
		lsn, _ := tailer.Tail(ctx) // zero if it fails
		tail <- lsn
	}()
	if data, err := c.Reader(client, "orders").Read(ctx, 7, nil); string(data) != string(cluster.Payload(7)) {
		t.Errorf("read %q: %v", data, err)
	}
	if got := <-tail; got != 50 {
		t.Errorf("tail %d, want 50", got)
	}
}

// One name stands for all nodes, and the machine that it leads to first accepts connections but
// never replies.
func TestNameLeadsToAFrozenNode(t *testing.T) {
	t.Parallel()
	c := cluster.NewPlain(t, nil, "n1")
	frozen, err := net.Listen("tcp", "127.0.0.1:0")
	cluster.Must(t, err)
	defer func() { _ = frozen.Close() }()
	_, port, _ := net.SplitHostPort(frozen.Addr().String())
	gate(t, "127.0.0.12:"+port, c.Address("n1"), func(*http.Request) {})
	client := c.Client(resolvesTo("127.0.0.1", "127.0.0.12"), func(cfg *btrlog.Config) {
		cfg.Store = nil
		cfg.Nodes = []string{"localhost:" + port}
	})
	if nodes, err := client.Nodes(cluster.Patient(t)); len(nodes) != 1 {
		t.Errorf("%d nodes: %v", len(nodes), err)
	}
}

// A client that has opened no log learns of other nodes too. Its only address then serves nothing
// but the request that tells it of them.
func TestIdleClientOutlivesItsFirstNode(t *testing.T) {
	t.Parallel()
	c := cluster.NewPlain(t, mover.Enable, "n1")
	var gone atomic.Bool
	first := fmt.Sprintf("127.0.0.12:%d", c.Ports["n1"])
	gate(t, first, c.Address("n1"), func(r *http.Request) {
		if gone.Load() && r.URL.Path != wire.OrdersPath {
			panic(http.ErrAbortHandler)
		}
	})
	client := c.Client(func(cfg *btrlog.Config) {
		cfg.Store = nil
		cfg.Nodes = []string{first}
	})
	gone.Store(true)
	wait.For(t, "the client uses another address", func() bool {
		_, err := client.Nodes(t.Context())
		return err == nil
	})
}
