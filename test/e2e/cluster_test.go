package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/testport"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/bucket"
	"github.com/btrlog/btrlog/lab/rig/process"
	"github.com/btrlog/btrlog/objstore/localdir"
)

var binary string

func TestMain(m *testing.M) {
	if text := os.Getenv(nodeRole); text != "" {
		nodeMain(text)
		return
	}
	defer build.Cleanup()
	var err error
	if binary, err = build.Binary(build.Options{Tags: build.Small}); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	m.Run()
}

// newProxy serves a local directory until the test ends.
func newProxy(t *testing.T) *bucket.Proxy {
	t.Helper()
	store, err := localdir.Open(filepath.Join(t.TempDir(), "store"), localdir.Options{})
	if err != nil {
		t.Fatal(err)
	}
	proxy := bucket.NewStoreProxy(store)
	t.Cleanup(func() {
		proxy.Close()
		if err := store.Close(); err != nil {
			t.Error(err)
		}
	})
	return proxy
}

// matching returns the requests that match.
func matching(requests []bucket.Request, match func(bucket.Request) bool) []bucket.Request {
	return slices.DeleteFunc(slices.Clone(requests), func(q bucket.Request) bool { return !match(q) })
}

func segment(q bucket.Request) bool { return strings.HasPrefix(q.Key, "arch/") }

// nodeProcess is one node as a process of its own.
type nodeProcess struct{ process.Node }

type cluster struct {
	t        *testing.T
	ctx      context.Context
	storeURL string
	proxy    *bucket.Proxy // nil if the nodes use the store directly
	nodes    []*nodeProcess
}

func newCluster(t *testing.T, names ...string) *cluster {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	c := &cluster{t: t, ctx: ctx, proxy: newProxy(t)}
	c.storeURL = c.proxy.URL
	t.Cleanup(cancel)
	for _, name := range names {
		n := c.add(name)
		n.Program, n.Store = binary, c.storeURL
		n.MustLaunch(t)
	}
	c.awaitReady(c.nodes...)
	return c
}

// add adds a node with a directory and an address, and does not start it.
func (c *cluster) add(name string) *nodeProcess {
	n := &nodeProcess{process.Node{ID: name, Dir: filepath.Join(c.t.TempDir(), name), Listen: testport.Address(c.t)}}
	c.nodes = append(c.nodes, n)
	return n
}

func (c *cluster) awaitReady(nodes ...*nodeProcess) {
	c.t.Helper()
	for _, n := range nodes {
		err := n.Await(c.ctx, "node "+n.ID+" to be ready", func() bool { return n.status(c.ctx).Ready == "ready" })
		if err != nil {
			c.t.Fatal(err)
		}
	}
}

// nodeStatus is what the tests look at of a node's status page.
type nodeStatus struct {
	Ready string `json:"ready"`
	Heal  struct {
		Leader   string
		Scanning bool
	}
	Shards []struct {
		Logs []struct {
			Name            string `json:"name"`
			Committed       uint64 `json:"committed"`
			ArchivedThrough uint64 `json:"archived_through"`
		} `json:"logs"`
	} `json:"shard_status"`
}

func (n *nodeProcess) status(ctx context.Context) nodeStatus {
	var st nodeStatus
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.Listen+"/btrlog/v1/status", nil)
	if err != nil {
		return st
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return st
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil || json.Unmarshal(b, &st) != nil {
		return nodeStatus{}
	}
	return st
}

func (n *nodeProcess) archived(ctx context.Context, log string) uint64 {
	for _, s := range n.status(ctx).Shards {
		for _, l := range s.Logs {
			if l.Name == log {
				return l.ArchivedThrough
			}
		}
	}
	return 0
}

func (c *cluster) await(what string, ok func() bool) {
	c.t.Helper()
	if err := wait.Poll(c.ctx, what, func() (bool, error) { return ok(), nil }); err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) client() *btrlog.Client {
	c.t.Helper()
	client, err := btrlog.Connect(c.ctx, btrlog.Config{StoreURL: c.storeURL})
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { client.Close() })
	return client
}

func (c *cluster) writer(client *btrlog.Client, log string) *btrlog.Writer {
	c.t.Helper()
	w, err := client.OpenWriter(c.ctx, log, btrlog.WriterOptions{})
	if err != nil {
		c.t.Fatal(err)
	}
	return w
}
