package main_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

// lease waits for a lease that no other node may take at once, and returns it.
func (h *healing) lease() (r meta.LeaseRecord) {
	h.t.Helper()
	store, root := h.client.ObjectStore()
	wait.For(h.t, "a node with a majority leads", func() bool {
		body, _, err := store.Get(h.t.Context(), root+"healer.json", objstore.Range{})
		if err != nil {
			return false
		}
		defer body.Close()
		return json.NewDecoder(body).Decode(&r) == nil && r.Majority
	})
	return r
}

func TestDeadLeaderLosesItsLeaseEarly(t *testing.T) {
	h := startHealing(t, "a1 a2 a3")
	old := h.lease()
	h.nodes[string(old.Holder)].end(syscall.SIGKILL)
	res := h.do("cluster undrain a2")
	hasAll(t, res.out, "node a2 is active")
	if took := h.lease().Updated.Sub(old.Updated); took.Milliseconds() >= old.TermMS {
		t.Errorf("the next leader took over after %v, when the lease had expired", took)
	}
}

// Without a majority, the other node must wait for the lease to expire.
func TestVerbSaysThatItWaitsForALease(t *testing.T) {
	h := startHealing(t, "a1 a2")
	h.nodes[string(h.lease().Holder)].end(syscall.SIGKILL)
	verb := mustStart(t, command(t.Context(), "cluster", "undrain", "a2", "--store", h.store))
	wait.For(t, "the verb says what it waits for", func() bool {
		return strings.Contains(verb.Stderr(), "does not answer; if it is down, another node takes over within ")
	})
	verb.end(syscall.SIGKILL)
}

func TestRebalanceOutlivesItsLeader(t *testing.T) {
	h := startHealing(t, "a1")
	for i := range 4 {
		h.do(fmt.Sprint("log create --n 1 --on a1 log", i))
	}
	h.start("a2")
	hasAll(t, h.do("cluster rebalance --yes --no-wait").out, "2 moves")
	for _, p := range h.nodes { // whichever leads; a move first waits a second for the log's writer
		p.end(syscall.SIGKILL)
	}
	h.start("a1 a2")
	wait.For(t, "two logs have moved", func() bool {
		return strings.Count(h.nodesOf("log0")+h.nodesOf("log1")+h.nodesOf("log2")+h.nodesOf("log3"), "a2") == 2
	})
	wait.For(t, "the lease no longer notes the rebalance", func() bool { return !h.lease().Rebalancing })
}

func TestRebalanceIsCancelled(t *testing.T) {
	h := startHealing(t, "a1", "--heal-rate", "1") // two seconds for each move
	for i := range 20 {
		h.do(fmt.Sprint("log create --n 1 --on a1 log", i))
	}
	h.start("a2")
	verb := mustStart(t, command(t.Context(), "cluster", "rebalance", "--yes", "--store", h.store))
	wait.For(t, "the lease notes the rebalance", func() bool { return h.lease().Rebalancing })
	for range 2 {
		hasAll(t, h.do("cluster rebalance --cancel").out, "no rebalance is under way")
	}
	if h.lease().Rebalancing {
		t.Error("the lease still notes the rebalance")
	}
	wait.For(t, "the waiting command fails", func() bool {
		return strings.Contains(verb.Stderr(), "not complete: it was cancelled; the healer dropped ")
	})
}

func TestNodeWarnsOfAnotherZone(t *testing.T) {
	h := startHealing(t, "a1")
	const warning = "has started in another zone"
	if res := h.nodes["a1"].end(syscall.SIGTERM); strings.Contains(res.err, warning) {
		t.Errorf("a new node warns: %s", res.err)
	}
	h.start("a1", "--zone", "b")
	hasAll(t, h.nodes["a1"].end(syscall.SIGTERM).err, warning, "zone=b former_zone=a")
}

func TestStatusAccountsForEveryLog(t *testing.T) {
	h := startHealing(t, "a1 b1 c1")
	h.write("orders", "--survive zone")
	h.do("log create unused")
	h.nodes["c1"].end(syscall.SIGKILL)
	hasAll(t, h.do("cluster status").out, "The only log, orders, is below its profile.", "appends may stop. ",
		"1 more log was never opened", "2 logs, 1 under-protected")
}

func TestFirstWriterOnNamedNodesIsNoTakeover(t *testing.T) {
	h := startHealing(t, "a1")
	first := h.write("orders", "--n 1 --on a1").Info().Epoch
	h.do("log fence orders")
	printed := h.nodes["a1"].Stderr
	wait.For(t, "the node prints the real takeover", func() bool {
		return strings.Contains(printed(), fmt.Sprintf("the writer of epoch %d had not closed", first))
	})
	if strings.Count(printed(), "kind=takeover") != 1 || strings.Contains(printed(), "kind=move") {
		t.Errorf("the node prints more than one takeover:\n%s", printed())
	}
}
