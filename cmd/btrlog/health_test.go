package main_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// healthNodes starts the nodes n1, n2, … on hosts of their own.
func healthNodes(t *testing.T, store string, count int) (procs []*background, addresses []string) {
	t.Helper()
	for i := range count {
		name := fmt.Sprint("n", i+1)
		p, address := nodeProcess(t, name, filepath.Join(t.TempDir(), name), store, "--host-id", name)
		procs = append(procs, p)
		addresses = append(addresses, address)
	}
	return procs, addresses
}

// shownHealth returns the assessment in a command's JSON, or an empty one if the command prints
// none.
func shownHealth(t *testing.T, args ...string) *health.Assessment {
	t.Helper()
	var out struct{ Health health.Assessment }
	if res := run(t, "", append(args, "--json")...); res.out != "" {
		noError(t, json.Unmarshal([]byte(res.out), &out))
	}
	return &out.Health
}

func awaitHeadline(t *testing.T, want string, args ...string) {
	t.Helper()
	wait.Until(t, wait.Patience, func() string {
		if a := shownHealth(t, args...); !strings.HasPrefix(a.Headline(), want) || a.Severity == "" {
			return fmt.Sprintf("%v finds %+v, want %q first", args, a.Findings, want)
		}
		return ""
	})
}

func awaitMetrics(t *testing.T, address string, want ...string) (last string) {
	t.Helper()
	wait.For(t, fmt.Sprintf("%s has the metrics %q", address, want), func() bool {
		resp, err := http.Get("http://" + address + "/metrics")
		noError(t, err)
		defer func() { _ = resp.Body.Close() }()
		text, err := io.ReadAll(resp.Body)
		noError(t, err)
		last = string(text)
		return !slices.ContainsFunc(want, func(line string) bool { return !strings.Contains(last, line+"\n") })
	})
	return last
}

// The survivor holds no copy of the log, and the node that was assessing is among the dead.
func TestALogWhoseNodesAreAllDarkIsDownEverywhere(t *testing.T) {
	t.Parallel()
	store := storeURL(t)
	procs, addresses := healthNodes(t, store, 3)
	on := func(args ...string) []string { return append(args, "--nodes", addresses[2]) }
	good(t, "", on("log", "create", "dark", "--n", "1", "--on", "n1")...)
	good(t, "", on("log", "create", "well", "--n", "1", "--on", "n2")...)
	awaitMetrics(t, addresses[2], `btrlog_cluster_findings{kind="log_down"} 0`)
	procs[0].end(syscall.SIGKILL)

	const down = "1 of 2 logs accepts no appends: dark."
	awaitMetrics(t, addresses[2], `btrlog_cluster_findings{kind="log_down"} 1`, "btrlog_node_logs_without_quorum 1")
	awaitHeadline(t, down, on("cluster", "status")...)
	awaitHeadline(t, down, on("top")...)
	wait.For(t, "top asks for the node, and promises no replacement", func() bool {
		out := good(t, "", on("top")...)
		return strings.Contains(out, "■ Node n1 does not answer. "+down) && strings.Contains(out, "Bring n1 back") &&
			!strings.Contains(out, "the healer replaces")
	})
	for _, args := range [][]string{on("top"), on("top", "--log", "dark")} {
		if out := good(t, "", args...); !regexp.MustCompile(`(?m)^archive +lag unknown;`).MatchString(out) ||
			regexp.MustCompile(`(?m)^dark +0 B`).MatchString(out) {
			t.Errorf("no node can tell what the log has not archived, but %v prints:\n%s", args, out)
		}
	}
	bad(t, run(t, "", on("cluster", "status", "--check")...), 1, "accepts no appends", "unknown amount not archived")
	wait.Until(t, wait.Patience, func() string {
		res := run(t, "", on("doctor", "--timeout", "1m")...)
		if lines := strings.Split(res.out, "\n"); res.code != 9 || !strings.HasSuffix(lines[1], "health: "+down) {
			return fmt.Sprintf("the doctor ends with %d, and does not lead with the log:\n%s", res.code, res.out)
		}
		return ""
	})
}

// The alerts take the minimum over the nodes, so one node's zero would silence all others.
func TestANodeThatIsCutOffDoesNotSayThatNoLogIsDown(t *testing.T) {
	t.Parallel()
	s := newStoreServer(t)
	procs, addresses := healthNodes(t, s.url, 2)
	good(t, "", "log", "create", "dark", "--n", "1", "--on", "n1", "--nodes", addresses[1])
	procs[0].end(syscall.SIGKILL)
	s.mode.Store(storeDown)
	wait.For(t, "n2 assesses without the store", func() bool {
		return shownHealth(t, "top", "--nodes", addresses[1]).FromNodes
	})
	if text := awaitMetrics(t, addresses[1], `btrlog_node_peer_down{peer="n1"} 1`); strings.Contains(text,
		`btrlog_cluster_findings{kind="log_down"} 0`) {
		t.Error("n2 reaches neither the store nor the log's node, and reports that no log is down")
	}
}

func TestAFormerMemberDoesNotPage(t *testing.T) {
	t.Parallel()
	store := storeURL(t)
	procs, addresses := healthNodes(t, store, 4)
	on := func(args ...string) []string { return append(args, "--nodes", addresses[2]) }
	good(t, "", on("log", "create", "orders", "--n", "2", "--qw", "2", "--on", "n1,n2")...)
	good(t, "x\n", on("log", "append", "orders")...)
	good(t, "", on("log", "replace", "orders", "--node", "n1=n3", "--node", "n2=n4")...)
	procs[1].end(syscall.SIGKILL)
	awaitMetrics(t, addresses[0], `btrlog_node_peer_down{peer="n2"} 1`, `btrlog_cluster_findings{kind="node_absent"} 1`,
		`btrlog_cluster_findings{kind="log_down"} 0`, "btrlog_node_logs_without_quorum 0")
	wait.For(t, "top counts the log once", func() bool {
		a := shownHealth(t, on("top")...)
		return a.Protection.Logs == 1 && a.Headline() == "Node n2 does not answer. "+
			"Bring n2 back, or run 'btrlog cluster retire n2'."
	})
}

func TestStatusAndNodesWithoutTheStore(t *testing.T) {
	t.Parallel()
	s := newStoreServer(t)
	_, addresses := healthNodes(t, s.url, 2)
	on := func(args ...string) []string { return append(args, "--nodes", addresses[1]) }
	good(t, "", on("log", "create", "orders", "--n", "2", "--on", "n1,n2")...)
	awaitHeadline(t, "Nothing is at risk.", on("top")...)

	s.mode.Store(storeDown)
	quick := func(args ...string) []string { return on(append(args, "--timeout", "2s")...) }
	wait.For(t, "status shows what the nodes know", func() bool {
		res := run(t, "", quick("cluster", "status", "--check")...)
		return res.code == 1 && strings.HasPrefix(res.out, "critical  The object store is down.") &&
			strings.Contains(res.out, "\nn1 ") && strings.Contains(res.out, "\nn2 ") &&
			strings.Contains(res.out, "known to the nodes: 1 log, none under-protected")
	})
	wait.For(t, "nodes lists the nodes", func() bool {
		res := run(t, "", quick("nodes")...)
		return res.code == 1 && strings.Contains(res.out, addresses[0]) &&
			strings.Contains(res.err, "store is down")
	})
	awaitHeadline(t, "The object store is down.", on("top")...)
}

// The store stops taking writes after a move has fenced the log's nodes.
func TestAMoveThatIsStuckHalfwayIsDown(t *testing.T) {
	t.Parallel()
	s := newStoreServer(t)
	_, addresses := healthNodes(t, s.url, 2)
	on := func(args ...string) []string { return append(args, "--nodes", addresses[0]) }
	good(t, "", on("log", "create", "orders", "--n", "1", "--on", "n1")...)
	good(t, "x\n", on("log", "append", "orders")...)
	s.onPut.Store(ptr(func(key string) {
		if strings.HasPrefix(key, "ensembles/") { // the last write before the nodes are fenced
			s.mode.Store(storeReadOnly)
		}
	}))
	if res := run(t, "", on("log", "replace", "orders", "--node", "n1=n2")...); res.code == 0 {
		t.Fatalf("the move has finished: %+v", res)
	}
	awaitHeadline(t, "The only log, orders, accepts no appends.", on("cluster", "status")...)
	// The store's finding counts the nodes that have met a refusal so far.
	storeFails := regexp.MustCompile(`btrlog_cluster_findings\{kind="store_failing"\} [12]\n`)
	wait.For(t, "the metrics to show the store's fault beside the log's", func() bool {
		return storeFails.MatchString(awaitMetrics(t, addresses[1], `btrlog_cluster_findings{kind="log_down"} 1`))
	})
	wait.For(t, "the status to name the store and the move", func() bool {
		out := run(t, "", on("cluster", "status")...).out
		return strings.Contains(out, "The object store refuses writes.") && strings.Contains(out, "is stuck halfway")
	})
}

// Both let a request time out, but only the store's outage forbids a restart.
func TestAdviceTellsAHungStoreFromAHungNode(t *testing.T) {
	t.Parallel()
	s := newStoreServer(t)
	procs, addresses := healthNodes(t, s.url, 1)
	on := func(args ...string) []string { return append(args, "--nodes", addresses[0]) }
	s.mode.Store(storeHung)
	for _, args := range [][]string{on("log", "info", "orders"), on("cluster", "ok-to-stop", "n1")} {
		timesOut(t, time.Second/2, "", args, "the object store is down or slow", "do not restart nodes")
	}
	s.mode.Store(storeWell)
	procs[0].Pause()
	defer procs[0].end(syscall.SIGKILL)
	for _, args := range [][]string{on("cluster", "status"), on("top", "--once")} {
		timesOut(t, time.Second/4, "", args, "the node does not answer", "'btrlog cluster status --store URL'")
	}
}
