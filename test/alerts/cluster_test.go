//go:build alerts && linux

package alerts

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/rig/process"
	"github.com/btrlog/btrlog/metrics"
	"github.com/btrlog/btrlog/objstore/faulty"
	"github.com/btrlog/btrlog/objstore/httpstore"
	"github.com/btrlog/btrlog/objstore/localdir"
)

// world is what all scenarios share.
type world struct {
	*prometheus
	program, ca string
}

// cluster is a set of node processes, their object store, and a writer that appends to "steady".
type cluster struct {
	*world
	t        *testing.T
	job      string
	secure   bool
	flags    []string
	nodes    []*node
	gateways []gateway
	mirror   *process.Process
	bucket   string // the object store's directory
	store    *faulty.Store
	storeURL string
	outage   atomic.Bool // the object store drops every connection
	client   *btrlog.Client
	steady   *btrlog.Writer

	fastClock, lastRelease string // other builds of the command, if the scenario needs them
}

type node struct {
	process.Node
	zone, credentials string
}

// diskBytes is the size of each node's file system.
const diskBytes = 200 << 20

// newDisk mounts a file system of its own, so that filling it affects nobody else.
func newDisk(t *testing.T) string {
	dir := t.TempDir()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, fmt.Sprintf("size=%d", diskBytes)); err != nil {
		t.Fatalf("cannot mount a tmpfs: %v; '.ci/checks run alerts' runs this test in a mount namespace", err)
	}
	t.Cleanup(func() { must(t, syscall.Unmount(dir, syscall.MNT_DETACH)) })
	return dir
}

func (c *cluster) serveStore() {
	c.bucket = newDisk(c.t)
	dir, err := localdir.Open(c.bucket, localdir.Options{})
	must(c.t, err)
	c.store = faulty.New(dir, faulty.Config{})
	handler := httpstore.Handler(c.store, "", httpstore.HandlerOptions{})
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c.outage.Load() {
			panic(http.ErrAbortHandler)
		}
		handler.ServeHTTP(w, r)
	}))
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetHTTP1(true)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	c.storeURL = server.URL
	c.t.Cleanup(func() {
		server.Close()
		must(c.t, c.store.Close())
	})
}

// lastHost numbers the nodes' loopback addresses. With an address of its own, a node that restarts
// finds its port free, and no other node answers for one that is dead.
var lastHost atomic.Int32

func (c *cluster) addNode(zone, program string) *node {
	id, host := fmt.Sprintf("n%d", len(c.nodes)+1), fmt.Sprintf("127.0.77.%d", lastHost.Add(1))
	n := &node{Node: process.Node{ID: id, Dir: newDisk(c.t), Listen: host + ":0", Store: c.storeURL}, zone: zone}
	if c.secure {
		n.credentials = filepath.Join(c.t.TempDir(), id)
		run(c.t, c.program, "cert", "issue", "--ca", c.ca, "--node", id+"="+host, "--out", n.credentials)
	}
	c.nodes = append(c.nodes, n)
	c.restart(n, program)
	return n
}

// restart stops the node if it runs, and starts the program on the node's directory and address.
func (c *cluster) restart(n *node, program string, flags ...string) {
	c.t.Helper()
	_ = n.Stop() // a fault may have ended it
	args := append([]string{"--zone", n.zone, "--segment-file", "20MiB"}, c.flags...)
	if program != c.lastRelease { // nodes of one host fail together, so give each a host of its own
		args = append(args, "--host-id", n.ID)
		args = append(args, "--engine", "plain") // delayWrites cannot hold the writes of an io_uring
	}
	if c.secure {
		args = append(args, "--credentials", n.credentials)
	}
	n.Program, n.Flags = program, append(args, flags...)
	n.MustStart(c.t)
	n.Listen = n.Address
}

func (c *cluster) connect(storeURL string) *btrlog.Client {
	cfg := btrlog.Config{StoreURL: storeURL, Timeout: patience}
	if c.secure {
		cfg.Credentials.Dir = filepath.Join(c.ca, "admin")
	}
	client, err := btrlog.Connect(c.t.Context(), cfg)
	must(c.t, err)
	c.t.Cleanup(func() { _ = client.Close() }) // the faults leave writers that cannot close cleanly
	return client
}

// newLog creates a log on up to three nodes, and opens it.
func (c *cluster) newLog(name string, o btrlog.LogOptions) *btrlog.Writer {
	o.Replicas = min(3, len(c.nodes))
	_, err := c.client.Create(c.t.Context(), name, o)
	must(c.t, err)
	w, err := c.client.OpenWriter(c.t.Context(), name, btrlog.WriterOptions{})
	must(c.t, err)
	return w
}

// every calls f at the given interval until the scenario ends.
func (c *cluster) every(interval time.Duration, f func(context.Context)) {
	ctx, done := c.t.Context(), make(chan struct{})
	c.t.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		tick := time.NewTicker(interval)
		defer tick.Stop()
		for ; ctx.Err() == nil; <-tick.C {
			f(ctx)
		}
	}()
}

// load starts the steady writer, and lets Prometheus scrape the nodes and the client.
func (c *cluster) load() {
	c.client = c.connect(c.storeURL)
	c.steady = c.newLog("steady", btrlog.LogOptions{Window: 128})
	count := 0
	c.every(25*time.Millisecond, func(ctx context.Context) {
		count++
		_, _ = c.steady.Append(ctx, fmt.Appendf(nil, "record %06d", count)) // faults make appends fail
	})
	client := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", metrics.ContentType)
		_ = metrics.Write(w, c.client.Metrics()) // fails only if Prometheus has left
	}))
	c.t.Cleanup(client.Close)
	c.scrape(c.t, c.clientJob(), "http", client.Listener.Addr().String())
	var addresses []string
	for _, n := range c.nodes {
		addresses = append(addresses, n.Address)
	}
	c.scrape(c.t, c.job, map[bool]string{false: "http", true: "https"}[c.secure], addresses...)
	c.t.Cleanup(func() { must(c.t, os.Remove(filepath.Join(c.dir, "targets", c.job+".json"))) })
}

func (c *cluster) clientJob() string { return "client-of-" + c.job }

func (c *cluster) alerts() []string { return c.active(c.t, c.job, c.clientJob(), c.gatewayJob()) }

// await waits until the expression has a result. JOB stands for a matcher of the cluster's job.
func (c *cluster) await(expr string) {
	c.t.Helper()
	expr = strings.ReplaceAll(expr, "JOB", fmt.Sprintf("job=%q", c.job))
	until(c.t, func() string {
		if c.holds(c.t, expr) {
			return ""
		}
		return "no result for " + expr
	})
}
