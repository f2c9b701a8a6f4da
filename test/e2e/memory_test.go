package e2e

import (
	"bufio"
	"fmt"
	"net/http"
	"testing"

	"github.com/btrlog/btrlog"
)

// memory returns a node's resident memory, and the bound that it states for it.
func (c *cluster) memory(n *nodeProcess) (resident, expected float64) {
	c.t.Helper()
	resp, err := http.Get("http://" + n.Listen + "/metrics")
	if err != nil {
		c.t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
		_, _ = fmt.Sscanf(lines.Text(), "process_resident_memory_bytes %g", &resident) // other lines do not match
		_, _ = fmt.Sscanf(lines.Text(), "btrlog_node_memory_expected_bytes %g", &expected)
	}
	return resident, expected
}

// The node takes more bytes than its bound, so it would exceed that if it kept them.
func TestANodeStaysWithinItsExpectedMemory(t *testing.T) {
	c := newCluster(t)
	n := c.add("a")
	n.Program, n.Store = binary, c.storeURL
	n.Flags = []string{"--memory-budget", "8MiB", "--buffered"}
	n.MustLaunch(t)
	c.awaitReady(n)
	client := c.client()
	if _, err := client.Create(c.ctx, "log", btrlog.LogOptions{Replicas: 1}); err != nil {
		t.Fatal(err)
	}
	w := c.writer(client, "log")

	record := make([]byte, 8<<10)
	_, expected := c.memory(n)
	var last btrlog.LSN
	for range int(expected) / len(record) {
		var err error
		if last, err = w.Append(c.ctx, record); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Sync(c.ctx, last); err != nil {
		t.Fatal(err)
	}

	resident, expected := c.memory(n)
	t.Logf("%.0f MiB are resident, and %.0f MiB are expected", resident/(1<<20), expected/(1<<20))
	if expected == 0 || resident > expected {
		t.Error("the node exceeds its bound, or states none")
	}
}
