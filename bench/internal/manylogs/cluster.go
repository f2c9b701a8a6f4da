package manylogs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/internal/testkit/process"
	"github.com/btrlog/btrlog/internal/testkit/testport"
	"github.com/btrlog/btrlog/objstore/httpstore"
	"github.com/btrlog/btrlog/objstore/memory"
)

// storeRole runs this program as the object store. Its argument is the delay for each client
// request.
const storeRole = "store-process"

// countsPath is the URL path that returns the request counts by method, condition and kind of key.
// It also returns the counts for each log's metadata record.
const countsPath = "/manylogs/counts"

// counts contains the number of attempted store requests. Clients and nodes use separate ports.
type counts struct {
	Total map[string]int `json:"total"` // "client PUT if-match logs", "node PUT if-absent arch", …
	// The clients' requests, by log name and then by kind: "swaps" (PUT with If-Match) or "reads".
	PerLog map[string]map[string]int `json:"per_log"`
}

// storeProcess serves an in-memory store and counts its requests until standard input closes. A
// separate process keeps its memory out of the results.
func storeProcess(delay string) {
	wait, err := time.ParseDuration(delay)
	nodes, err1 := net.Listen("tcp", "127.0.0.1:0")
	clients, err2 := net.Listen("tcp", "127.0.0.1:0")
	if err := errors.Join(err, err1, err2); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	var mu sync.Mutex
	c := counts{Total: map[string]int{}, PerLog: map[string]map[string]int{}}
	store := memory.New(memory.Options{})
	inner := httpstore.Handler(store, "", httpstore.HandlerOptions{})
	handler := func(who string, w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == populatePath {
			servePopulate(w, r, store)
			return
		}
		mu.Lock()
		if r.URL.Path == countsPath {
			body, _ := json.Marshal(c) // maps of strings and numbers
			mu.Unlock()
			_, _ = w.Write(body)
			return
		}
		c.note(who, r)
		mu.Unlock()
		if who == "client" {
			time.Sleep(wait)
		}
		inner.ServeHTTP(w, r)
	}
	for who, l := range map[string]net.Listener{"node": nodes, "client": clients} {
		srv := &http.Server{
			Protocols: new(http.Protocols),
			Handler:   http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { handler(who, w, r) }),
		}
		srv.Protocols.SetHTTP1(true)
		srv.Protocols.SetUnencryptedHTTP2(true)
		go srv.Serve(l)
	}
	fmt.Printf("http://%s http://%s\n", nodes.Addr(), clients.Addr())
	_, _ = io.Copy(io.Discard, os.Stdin)
}

func (c *counts) note(who string, r *http.Request) {
	key, err := url.PathUnescape(strings.TrimPrefix(r.URL.EscapedPath(), httpstore.Path))
	if err != nil {
		key = r.URL.Path
	}
	what := r.Method
	if r.Header.Get("If-None-Match") != "" {
		what += " if-absent"
	} else if r.Header.Get("If-Match") != "" {
		what += " if-match"
	}
	class, rest, _ := strings.Cut(key, "/")
	if key == "" {
		class = "list"
	}
	c.Total[who+" "+what+" "+class]++
	if class != "logs" || who != "client" {
		return
	}
	name := strings.TrimSuffix(rest, ".json")
	if c.PerLog[name] == nil {
		c.PerLog[name] = map[string]int{}
	}
	switch {
	case strings.HasSuffix(what, "if-match"):
		c.PerLog[name]["swaps"]++
	case r.Method == http.MethodGet:
		c.PerLog[name]["reads"]++
	default:
		c.PerLog[name]["others"]++
	}
}

// since returns the increase since an earlier reading.
func (c *counts) since(old *counts) *counts {
	out := &counts{Total: map[string]int{}, PerLog: map[string]map[string]int{}}
	for k, n := range c.Total {
		if n -= old.Total[k]; n != 0 {
			out.Total[k] = n
		}
	}
	for name, m := range c.PerLog {
		out.PerLog[name] = map[string]int{}
		for k, n := range m {
			out.PerLog[name][k] = n - old.PerLog[name][k]
		}
	}
	return out
}

// site holds the processes of a measurement.
type site struct {
	*cluster.Cluster
	store     *load.Process
	clientURL string
}

func (o *options) start(ctx context.Context, nodes, shards int) (*site, error) {
	store, line, err := load.StartReady(apart(load.Self(ctx, storeRole, o.storeDelay.String())))
	if err != nil {
		return nil, err
	}
	nodeURL, clientURL, _ := strings.Cut(line, " ")
	c, err := cluster.Start(cluster.Config{Binary: o.binary, Dir: o.dir, Nodes: nodes, Store: nodeURL, Sessions: true,
		Flags: []string{"--shards", strconv.Itoa(shards)},
		Configure: func(_ int, n *process.Node) {
			if shards > testport.Run { // too many for a reservation of ports
				n.Listen = "127.0.0.1:0"
			}
		}})
	if err != nil {
		store.Stop()
		return nil, err
	}
	return &site{c, store, clientURL}, nil
}

// apart runs a process in its own session, like the nodes. See cluster.Config.Sessions.
func apart(c *exec.Cmd) *exec.Cmd {
	c.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	return c
}

// begin starts three nodes and connects a client to them. The caller closes the client, then stops
// the cluster.
func (o *options) begin(ctx context.Context) (*site, *btrlog.Client, error) {
	c, err := o.start(ctx, 3, o.shards)
	if err != nil {
		return nil, nil, err
	}
	client, err := c.connect(ctx)
	if err != nil {
		return nil, nil, errors.Join(err, c.stop())
	}
	return c, client, nil
}

func (c *site) stop() error {
	defer c.store.Stop()
	return c.Stop()
}

func (c *site) connect(ctx context.Context) (*btrlog.Client, error) {
	return btrlog.Connect(ctx, btrlog.Config{StoreURL: c.clientURL, Opener: "manylogs", Timeout: time.Minute})
}

// requests fetches the store's request counts.
func (c *site) requests() (*counts, error) {
	out := new(counts)
	return out, cluster.GetJSON(context.Background(), c.StoreURL()+countsPath, out)
}

// shardsOf returns the shard of each log.
func shardsOf(ctx context.Context, n *process.Node) (map[string]int, error) {
	var s struct {
		Shards []struct {
			Shard int
			Logs  []struct{ Name string }
		} `json:"shard_status"`
	}
	if err := cluster.GetJSON(ctx, "http://"+n.Address+"/btrlog/v1/status", &s); err != nil {
		return nil, err
	}
	out := map[string]int{}
	for _, sh := range s.Shards {
		for _, l := range sh.Logs {
			out[l.Name] = sh.Shard
		}
	}
	return out, nil
}

// segmentFiles counts the files of the engine below a node's directory, by shard.
func segmentFiles(n *process.Node) (map[string]int, error) {
	out := map[string]int{}
	files, err := filepath.Glob(filepath.Join(n.Dir, "shard-*", "*.lst"))
	for _, f := range files {
		out[filepath.Base(filepath.Dir(f))]++
	}
	return out, err
}

// each runs f for 0 to n−1, several at a time, and returns the first error.
func each(ctx context.Context, n, width int, f func(i int) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	next := make(chan int)
	var wg sync.WaitGroup
	for range width {
		wg.Go(func() {
			for i := range next {
				if err := f(i); err != nil {
					cancel(err)
				}
			}
		})
	}
	for i := 0; i < n && ctx.Err() == nil; i++ {
		select {
		case next <- i:
		case <-ctx.Done():
		}
	}
	close(next)
	wg.Wait()
	return context.Cause(ctx)
}
