package main_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/ops/doctor"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// strictNode starts a node that accepts only the named hazards.
func strictNode(t *testing.T, id, dir, store, accepted string, flags ...string) *process.Node {
	t.Helper()
	n := &process.Node{ID: id, Dir: dir, Store: store, Listen: closedPort(t),
		Flags: append([]string{"--segment-file", "20MiB", "--buffered", "--accept-unsafe", accepted}, flags...)}
	mustServe(t, n)
	return n
}

func restartWith(t *testing.T, n *process.Node, flags ...string) {
	t.Helper()
	if err := n.Stop(); err != nil {
		t.Fatal(err)
	}
	n.Flags = append([]string{"--segment-file", "20MiB", "--buffered"}, flags...)
	mustServe(t, n)
}

func wantFinding(t *testing.T, nodes string, parts ...string) {
	t.Helper()
	res := run(t, "", "cluster", "status", "--check", "--nodes", nodes)
	for _, part := range parts {
		if res.code != 1 || !strings.Contains(res.out, part) {
			t.Errorf("code %d, want 1 and %q: %s", res.code, part, res.out)
		}
	}
}

func TestAWriteQuorumOnOneMachineIsRefused(t *testing.T) {
	t.Parallel()
	const disks = "tmpfs,nobarrier,nfs" // the temporary directory may be any of these
	store := storeURL(t)
	n1 := strictNode(t, "n1", t.TempDir(), store, disks+",one-machine", "--host-id", "shared")
	strictNode(t, "n2", t.TempDir(), store, disks, "--host-id", "shared")
	n3 := strictNode(t, "n3", t.TempDir(), store, disks, "--host-id", "h3")
	good(t, "", "log", "create", "old", "--nodes", n3.Address)
	good(t, "a\n", "log", "append", "old", "--nodes", n3.Address)
	good(t, "", "cluster", "status", "--check", "--nodes", n3.Address)

	restartWith(t, n1, "--accept-unsafe", disks, "--host-id", "shared")
	for _, way := range [][]string{{"--nodes", n3.Address}, {"--store", store}} {
		bad(t, run(t, "", append([]string{"log", "create", "new"}, way...)...), 2,
			"n1 n2 share one machine", "--accept-unsafe one-machine")
	}
	good(t, "b\n", "log", "append", "old", "--nodes", n3.Address)
	wantFinding(t, n3.Address, "would lose committed records with one machine: old")

	strictNode(t, "n4", t.TempDir(), store, disks, "--host-id", "h4")
	if res := run(t, "", "cluster", "drain", "n2", "--nodes", n3.Address); res.code != 0 {
		t.Fatal(res.err)
	}
	good(t, "", "cluster", "undrain", "n2", "--nodes", n3.Address)
	wait.For(t, "a healthy cluster", func() bool {
		return run(t, "", "cluster", "status", "--check", "--nodes", n3.Address).code == 0
	})
	bad(t, run(t, "", "cluster", "drain", "n4", "--nodes", n3.Address), 1, "no other node can take")
	bad(t, run(t, "", "log", "replace", "old", "--node", "n4=n2", "--nodes", n3.Address), 2, "share one machine")
}

func TestBothChecksFailWhileADefaultLogIsRefused(t *testing.T) {
	t.Parallel()
	const disks = "tmpfs,nobarrier,nfs"
	store := storeURL(t)
	n1 := strictNode(t, "n1", t.TempDir(), store, disks, "--host-id", "shared")
	refused := func(why string) {
		t.Helper()
		if res := run(t, "", "log", "create", "new", "--timeout", "2s", "--nodes", n1.Address); res.code == 0 {
			t.Fatal("the log was created")
		}
		wantFinding(t, n1.Address, "No log with the default options can be created", why)
		doctorUnder(t, nil, "--nodes", n1.Address).has(doctor.Problem, doctor.Health, "", why)
	}
	refused("3 nodes are needed, 1 are registered")
	good(t, "", "log", "create", "small", "--n", "1", "--nodes", n1.Address)
	good(t, "", "cluster", "status", "--check", "--nodes", n1.Address)

	n2 := strictNode(t, "n2", t.TempDir(), store, disks, "--host-id", "shared")
	strictNode(t, "n3", t.TempDir(), store, disks, "--host-id", "h3")
	refused("n1, n2 share one machine")

	restartWith(t, n2, "--accept-unsafe", disks, "--host-id", "h2")
	wait.For(t, "a healthy cluster", func() bool {
		return run(t, "", "cluster", "status", "--check", "--nodes", n1.Address).code == 0
	})
	good(t, "", "log", "create", "new", "--nodes", n1.Address)
}

func TestMemoryIsRefusedForWhatIsNew(t *testing.T) {
	t.Parallel()
	memory, err := os.MkdirTemp("/dev/shm", "btrlog-test-") //nolint:usetesting // it must be in memory
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(memory) })
	dir, store := filepath.Join(memory, "n1"), "file://"+filepath.Join(memory, "store")
	start := []string{"node", "--id", "n1", "--dir", dir, "--store", store, "--listen", "127.0.0.1:0"}
	bad(t, run(t, "", append(start, "--accept-unsafe", "tmpfz")...), 2, `"tmpfz" is not known`)
	bad(t, run(t, "", append(start, "--accept-unsafe", "nfs")...), 1, dir+" is on tmpfs", "--accept-unsafe tmpfs")

	n := strictNode(t, "n1", dir, store, "tmpfs")
	good(t, "", "log", "create", "old", "--n", "1", "--nodes", n.Address)
	good(t, "", "cluster", "status", "--check", "--nodes", n.Address)
	restartWith(t, n, "--accept-unsafe", "nfs")
	wantFinding(t, n.Address, "n1 is set up unsafely", "is on tmpfs")
	bad(t, run(t, "", "log", "create", "new", "--n", "1", "--nodes", n.Address), 2, "n1 is set up unsafely (tmpfs)")
}

func TestANodeWithAnEmptyDiskIsReadyOnceItsLogsHaveAdoptedIt(t *testing.T) {
	t.Parallel()
	const accepted = "tmpfs,nobarrier,nfs"
	store := storeURL(t)
	var nodes []*process.Node
	isReady := func(n *process.Node) bool {
		request := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+n.Address+"/readyz", nil)
		reply, err := http.DefaultTransport.RoundTrip(request)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = reply.Body.Close() }()
		return reply.StatusCode == http.StatusOK
	}
	for i := range 3 {
		id := fmt.Sprint("n", i+1)
		nodes = append(nodes, strictNode(t, id, filepath.Join(t.TempDir(), id), store, accepted, "--host-id", id))
		if !isReady(nodes[i]) {
			t.Fatalf("the new node %s is not ready", id)
		}
	}
	n1, other := nodes[0], nodes[1].Address
	good(t, "", "log", "create", "lost", "--n", "1", "--qw", "1", "--on", "n1", "--nodes", other)
	good(t, "", "log", "create", "orders", "--nodes", other)
	good(t, "a\n", "log", "append", "lost", "--nodes", other)
	good(t, "a\n", "log", "append", "orders", "--nodes", other)

	if err := n1.Wipe(); err != nil {
		t.Fatal(err)
	}
	mustServe(t, n1)
	if isReady(n1) {
		t.Fatal("the node is ready with an empty disk")
	}
	restartWith(t, n1, n1.Flags...)
	if isReady(n1) {
		t.Fatal("a restart has made the node ready")
	}
	wait.For(t, "the replacement to begin", func() bool {
		return run(t, "", "cluster", "replace", "n1", "n1", "--no-wait", "--nodes", other).code == 0
	})
	wait.For(t, "the node to be ready beside the lost log", func() bool { return isReady(n1) })
}
