package main_test

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/internal/cluster/events"
	"github.com/btrlog/btrlog/internal/ops/dashboard"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func TestEventsAndTopShowTheWholeCluster(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c := mustCluster(t, dir)
	on := func(args ...string) []string { return append(args, "--nodes", "127.0.0.1:1,"+c.Addresses[1]) }
	follower := mustStart(t, command(t.Context(), on("events", "--follow", "--log", "orders")...))
	good(t, "", "log", "create", "orders", "--nodes", c.nodes())
	for range 3 {
		good(t, "one\n", "log", "append", "orders", "--nodes", c.nodes())
	}
	wait.For(t, "the follower prints both takeovers", func() bool {
		out := follower.Stdout()
		return strings.Contains(out, "epoch 2 begins") && strings.Contains(out, "epoch 3 begins")
	})
	wait.For(t, "top counts the log", func() bool {
		return strings.Contains(good(t, "", on("top")...), "● Nothing is at risk.\n  The only log")
	})
	hasAll(t, good(t, "", on("top", "--log", "orders")...), "n1 ", "n3 ", "committed 3", "3 from LSN 3", "shard-0/")
	var info struct{ Opener string }
	noError(t, json.Unmarshal([]byte(good(t, "", on("log", "info", "orders", "--json")...)), &info))
	hasAll(t, good(t, "", on("top", "--log", "orders", "--json")...), `"`+info.Opener+`"`)
	hasAll(t, good(t, "", on("top", "--log", "orders")...), "epoch 3, opened by "+info.Opener)
	hasAll(t, follower.Stdout(), "; opened by "+info.Opener)
	bad(t, run(t, "", on("top", "--log", "order")...), 1, `no log "order"`)
	bad(t, run(t, "", on("top", "--sort", "size")...), 2, "risk, lag, rate")
	bad(t, run(t, "", on("events", "--kind", "takeovers")...), 2, "takeover ")
	if res := follower.end(syscall.SIGINT); res.code != 0 || strings.Count(res.out, "\n") != 2 {
		t.Errorf("the follower ended with code %d after %q", res.code, res.out)
	}

	c.end(syscall.SIGTERM)
	bad(t, run(t, "", on("top")...), 1, "no node answers")
	c = mustCluster(t, dir)
	kinds := map[events.Kind]int{}
	var listed result
	wait.For(t, "all nodes list their events", func() bool {
		listed = run(t, "", "events", "--json", "--store", c.Store)
		return listed.code == 0
	})
	for line := range strings.Lines(listed.out) {
		var e events.Event
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			t.Fatal(err)
		}
		kinds[e.Kind]++
	}
	if kinds[events.Takeover] != 2 || kinds[events.NodeStarted] != 6 || kinds[events.NodeStopped] != 3 {
		t.Errorf("after a restart, the events are %v", kinds)
	}
}

func TestTheDashboardOfASecureClusterNeedsTheMonitorRight(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c := mustCluster(t, dir, "--secure")
	as := func(ops string, args ...string) []string {
		out := filepath.Join(t.TempDir(), ops)
		good(t, "", "token", "issue", ops, "--ops", ops, "--ca", filepath.Join(dir, "ca"), "--out", out)
		return append(args, "--nodes", c.Addresses[0], "--credentials", out)
	}
	for _, name := range []string{"dashboard", "top", "events"} {
		bad(t, run(t, "", as("read", name)...), 1, "refused")
	}
	line, err := mustStart(t, command(t.Context(), as("monitor", "dashboard")...)).firstLine()
	if err != nil {
		t.Fatal(err)
	}
	page := line[strings.Index(line, "http://"):]
	host := page[:strings.LastIndex(page[:len(page)-1], "/")]
	// The first view does not wait for a slow object store or a slow node.
	wait.For(t, "the view has the reports of all nodes", func() bool {
		resp, err := http.Get(page + "view")
		noError(t, err)
		var v dashboard.View
		noError(t, errors.Join(json.NewDecoder(resp.Body).Decode(&v), resp.Body.Close()))
		return len(v.Nodes) == 3 && !slices.ContainsFunc(v.Nodes, func(n dashboard.NodeView) bool { return !n.Answers })
	})
	for _, test := range []struct {
		method, url string
		code        int
		text        string
	}{
		{"GET", page, 200, "<h1>BtrLog"},
		{"GET", page + "view", 200, `"name":"n3"`},
		{"POST", page + "view", 405, "read-only"},
		{"GET", host + dashboard.ViewPath, 404, "use the URL"},
		{"GET", page + "../metrics", 404, "use the URL"},
		{"GET", page + "..%2fmetrics", 404, "use the URL"},
		{"GET", page + "%2e%2e", 404, "use the URL"},
		{"GET", "http://" + c.Addresses[0] + dashboard.Path, 403, "btrlog dashboard"},
		{"GET", "http://" + c.Addresses[0] + "/btrlog/v1/report", 403, ""},
	} {
		req, _ := http.NewRequestWithContext(t.Context(), test.method, test.url, nil)
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		if resp.StatusCode != test.code || !strings.Contains(string(body), test.text) {
			t.Errorf("%s %s: %s: %s", test.method, test.url, resp.Status, clip(string(body)))
		}
	}
}
