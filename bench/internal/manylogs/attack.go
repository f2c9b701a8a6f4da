package manylogs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/objstore/httpstore"
)

// attackRole runs this program as the attacker. Its arguments are the attack's name and the nodes'
// addresses.
const attackRole = "attack-process"

// attack is a denial-of-service attack that needs only access to a node's port.
type attack struct {
	name string
	// request is sent once on each connection. Its body never comes.
	request     string
	body        int // announced bytes
	connections int
	// paths are requested ten times a second, instead of sending that request.
	paths []string
}

var attacks = []attack{
	{name: "PUTs without their body", request: "PUT " + httpstore.Path + "x", body: 64 << 20, connections: 4},
	{name: "messages without their body", request: "POST /btrlog/v1/message", body: 8 << 20, connections: 33},
	{name: "a body that nobody reads", request: "GET /healthz", body: 9, connections: 1},
	{name: "6,000 connections", request: "GET /healthz", body: 9, connections: 6000},
	{name: "status and metrics", paths: []string{"/status", "/metrics"}},
}

const (
	askEvery = time.Second / 10
	// attackHost differs from the clients' address, because a node gives any one address at most
	// half of its connections.
	attackHost = "127.0.0.2"
)

// attackReport is the outcome of an attack, summed over all nodes.
type attackReport struct {
	Sent int64 `json:"requests"`
	// Held counts the requests that were still open when the attack ended.
	Held int64 `json:"held"`
	// Answered counts the requests that got a complete reply.
	Answered int64 `json:"answered"`
}

func attackProcess(name string, nodes []string) {
	ctx, cancel := context.WithCancel(context.Background())
	dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(attackHost)}}
	var report attackReport
	var wg sync.WaitGroup
	for _, a := range attacks {
		if a.name != name {
			continue
		}
		_ = each(ctx, a.connections*len(nodes), 32, func(i int) error {
			a.hold(ctx, dialer, nodes[i%len(nodes)], &report, &wg)
			return nil
		})
		for _, n := range nodes {
			wg.Go(func() { a.ask(ctx, dialer, n, &report) })
		}
	}
	fmt.Println("{}") // it is in flight
	_, _ = io.Copy(io.Discard, os.Stdin)
	cancel()
	wg.Wait()
	_ = json.NewEncoder(os.Stdout).Encode(&report)
}

// hold opens a connection, which lasts until ctx ends or the node closes it.
func (a *attack) hold(ctx context.Context, dialer *net.Dialer, node string, report *attackReport, wg *sync.WaitGroup) {
	atomic.AddInt64(&report.Sent, 1)
	c, err := dialer.DialContext(ctx, "tcp", node)
	if err != nil {
		return
	}
	if _, err := fmt.Fprintf(c, "%s HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n", a.request, a.body); err != nil {
		c.Close()
		return
	}
	stop := context.AfterFunc(ctx, func() { c.Close() })
	wg.Go(func() {
		defer c.Close()
		defer stop()
		_, _ = io.Copy(io.Discard, c)
		if ctx.Err() != nil {
			atomic.AddInt64(&report.Held, 1)
		}
	})
}

// ask requests each path at a fixed rate, without waiting for replies.
func (a *attack) ask(ctx context.Context, dialer *net.Dialer, node string, report *attackReport) {
	if len(a.paths) == 0 {
		return
	}
	client := &http.Client{Transport: &http.Transport{DialContext: dialer.DialContext, MaxIdleConnsPerHost: 100}}
	var wg sync.WaitGroup
	defer wg.Wait()
	tick := time.NewTicker(askEvery)
	defer tick.Stop()
	for ctx.Err() == nil {
		for _, path := range a.paths {
			wg.Go(func() {
				atomic.AddInt64(&report.Sent, 1)
				req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+node+path, nil)
				if err != nil {
					return
				}
				resp, err := client.Do(req)
				if err != nil {
					return
				}
				defer resp.Body.Close()
				if _, err := io.Copy(io.Discard, resp.Body); err == nil && resp.StatusCode == http.StatusOK {
					atomic.AddInt64(&report.Answered, 1)
				}
			})
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
	}
}

// start begins the attack in a process of its own, and returns once every connection has been
// attempted. Call the returned function to end the attack.
func (a *attack) start(ctx context.Context, nodes []string) (end func() (attackReport, error), err error) {
	p, _, err := load.StartReady(apart(load.Self(ctx, append([]string{attackRole, a.name}, nodes...)...)))
	if err != nil {
		return nil, err
	}
	return func() (r attackReport, err error) {
		_ = p.In.Close()
		err = json.NewDecoder(p.Out).Decode(&r)
		return r, errors.Join(err, p.Wait())
	}, nil
}
