package faults_test

import (
	"errors"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta/identity"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

// moveStore replaces the contents of one store with those of another. A nil source counts as empty.
func moveStore(t *testing.T, to, from objstore.Store) {
	t.Helper()
	for o, err := range objstore.All(t.Context(), to, "") {
		if err == nil {
			err = to.Delete(t.Context(), o.Key)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if from == nil {
		return
	}
	for o, err := range objstore.All(t.Context(), from, "") {
		if err != nil {
			t.Fatal(err)
		}
		body, info, err := objstore.ReadAll(t.Context(), from, o.Key, 1<<30)
		if err == nil {
			_, err = to.Put(t.Context(), o.Key, body, info.Metadata, objstore.Always())
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// readiness returns a node's reply to a readiness probe.
func readiness(c *cluster.Cluster, name string) string {
	resp, err := cluster.HTTPClient(c.T, c.Admin().Dir).Get("http://" + c.Address(name) + node.ReadyPath)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return err.Error()
	}
	return string(body)
}

// startError returns the error of a node that is expected not to start.
func startError(c *cluster.Cluster, name, dir string) error {
	c.T.Helper()
	cfg := c.NodeConfig(name)
	cfg.Dir = dir
	n, err := node.Start(c.T.Context(), cfg)
	if err == nil {
		n.Close()
	}
	return err
}

// The bucket is emptied under a running cluster. No node is ready or creates a new cluster, and the
// open writer continues. The cluster recovers when the objects return.
func TestEmptiedStore(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{})
	w := c.Writer(client, "orders")
	cluster.Fill(t, w, 20)
	kept := copyStore(t, c.NodeStore.Store)
	moveStore(t, c.NodeStore.Store, nil)
	for _, n := range []string{"n1", "n2", "n3"} {
		wait.For(t, n+" to notice", func() bool { return strings.Contains(readiness(c, n), string(report.StoreLost)) })
	}
	last := cluster.Fill(t, w, 10)
	c.Stop("n1")
	if err := startError(c, "n1", c.Dirs["n1"]); !errors.Is(err, identity.ErrStoreLost) {
		t.Errorf("a start on the empty store: %v", err)
	}
	if _, _, err := objstore.ReadAll(t.Context(), c.NodeStore.Store, "cluster.json", 1<<20); !errors.Is(err,
		objstore.ErrNotFound) {
		t.Errorf("the empty store has a cluster: %v", err)
	}
	moveStore(t, c.NodeStore.Store, kept)
	wait.For(t, "n2 to be ready again", func() bool { return strings.Contains(readiness(c, "n2"), `"ok"`) })
	c.Start("n1")
	w = c.Writer(c.Client(), "orders")
	last = cluster.Fill(t, w, 5)
	cluster.Check(t, c.Reader(client, "orders"), 1, last)
}

// A copy of a node's directory does not start while the node runs.
func TestClonedNode(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{})
	w := c.Writer(client, "orders")
	cluster.Fill(t, w, 20)
	clone := t.TempDir() + "/clone"
	if err := os.CopyFS(clone, os.DirFS(c.Dirs["n1"])); err != nil {
		t.Fatal(err)
	}
	last := cluster.Fill(t, w, 20)
	port := c.Ports["n1"]
	c.Ports["n1"] = 0 // another address
	err := startError(c, "n1", clone)
	c.Ports["n1"] = port
	if !errors.Is(err, identity.ErrTwin) || !strings.Contains(err.Error(), c.Address("n1")) {
		t.Fatalf("a clone of a running node: %v", err)
	}
	w = c.Writer(c.Client(), "orders")
	if got := w.Info().Recovered; got != last {
		t.Error(violation.Errorf("recovered %d, acknowledged %d", got, last))
	}
	if got := readiness(c, "n1"); !strings.Contains(got, `"ok"`) {
		t.Errorf("the original: %s", got)
	}
}

// A node exits with an explanation if another process has registered in its place.
func TestNodeEndsForATwin(t *testing.T) {
	c := cluster.New(t)
	c.Configure = func(cfg *node.Config) { cfg.IdentityCheckEvery = 20 * time.Millisecond }
	c.Start("n1")
	// What a clone writes that could not ask: the same incarnation, another start.
	const key = "nodes/n1.json"
	body, _, err := objstore.ReadAll(t.Context(), c.NodeStore.Store, key, 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	text := string(body)
	start := text[strings.Index(text, `"start": "`)+len(`"start": "`):]
	text = strings.Replace(text, start[:8], "00000000", 1)
	text = strings.Replace(text, `"revision": 1,`, `"revision": 9,`, 1)
	if _, err := c.NodeStore.Store.Put(t.Context(), key, []byte(text), nil, objstore.Always()); err != nil {
		t.Fatal(err)
	}
	select {
	case err := <-c.Nodes["n1"].Failed():
		if !errors.Is(err, identity.ErrTwin) {
			t.Errorf("it ended with %v", err)
		}
	case <-time.After(2 * time.Minute):
		t.Error("it goes on")
	}
}
