package btrlog_test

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
func (c *cluster) readiness(name string) string {
	resp, err := httpClient(c.t, c.admin().Dir).Get("http://" + c.address(name) + node.ReadyPath)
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
func (c *cluster) startError(name, dir string) error {
	c.t.Helper()
	cfg := c.nodeConfig(name)
	cfg.Dir = dir
	n, err := node.Start(c.t.Context(), cfg)
	if err == nil {
		n.Close()
	}
	return err
}

// The bucket is emptied under a running cluster. No node is ready or creates a new cluster, and the
// open writer continues. The cluster recovers when the objects return.
func TestEmptiedStore(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "n1", "n2", "n3")
	client := c.client()
	c.create(client, "orders", btrlog.LogOptions{})
	w := c.writer(client, "orders")
	fill(t, w, 20)
	kept := copyStore(t, c.inner.Store)
	moveStore(t, c.inner.Store, nil)
	for _, n := range []string{"n1", "n2", "n3"} {
		eventually(t, n+" to notice", func() bool { return strings.Contains(c.readiness(n), string(node.StoreLost)) })
	}
	last := fill(t, w, 10)
	c.stop("n1")
	if err := c.startError("n1", c.dirs["n1"]); !errors.Is(err, identity.ErrStoreLost) {
		t.Errorf("a start on the empty store: %v", err)
	}
	if _, _, err := objstore.ReadAll(t.Context(), c.inner.Store, "cluster.json", 1<<20); !errors.Is(err,
		objstore.ErrNotFound) {
		t.Errorf("the empty store has a cluster: %v", err)
	}
	moveStore(t, c.inner.Store, kept)
	eventually(t, "n2 to be ready again", func() bool { return strings.Contains(c.readiness("n2"), `"ok"`) })
	c.start("n1")
	w = c.writer(c.client(), "orders")
	last = fill(t, w, 5)
	check(t, c.reader(client, "orders"), 1, last)
}

// A copy of a node's directory does not start while the node runs.
func TestClonedNode(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "n1", "n2", "n3")
	client := c.client()
	c.create(client, "orders", btrlog.LogOptions{})
	w := c.writer(client, "orders")
	fill(t, w, 20)
	clone := t.TempDir() + "/clone"
	if err := os.CopyFS(clone, os.DirFS(c.dirs["n1"])); err != nil {
		t.Fatal(err)
	}
	last := fill(t, w, 20)
	port := c.ports["n1"]
	c.ports["n1"] = 0 // another address
	err := c.startError("n1", clone)
	c.ports["n1"] = port
	if !errors.Is(err, identity.ErrTwin) || !strings.Contains(err.Error(), c.address("n1")) {
		t.Fatalf("a clone of a running node: %v", err)
	}
	w = c.writer(c.client(), "orders")
	if got := w.Info().Recovered; got != last {
		t.Errorf("recovered %d, acknowledged %d", got, last)
	}
	if got := c.readiness("n1"); !strings.Contains(got, `"ok"`) {
		t.Errorf("the original: %s", got)
	}
}

// A node exits with an explanation if another process has registered in its place.
func TestNodeEndsForATwin(t *testing.T) {
	c := newCluster(t)
	c.config = func(cfg *node.Config) { cfg.IdentityCheckEvery = 20 * time.Millisecond }
	c.start("n1")
	// What a clone writes that could not ask: the same incarnation, another start.
	const key = "nodes/n1.json"
	body, _, err := objstore.ReadAll(t.Context(), c.inner.Store, key, 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	text := string(body)
	start := text[strings.Index(text, `"start": "`)+len(`"start": "`):]
	text = strings.Replace(text, start[:8], "00000000", 1)
	text = strings.Replace(text, `"revision": 1,`, `"revision": 9,`, 1)
	if _, err := c.inner.Store.Put(t.Context(), key, []byte(text), nil, objstore.Always()); err != nil {
		t.Fatal(err)
	}
	select {
	case err := <-c.nodes["n1"].Failed():
		if !errors.Is(err, identity.ErrTwin) {
			t.Errorf("it ended with %v", err)
		}
	case <-time.After(2 * time.Minute):
		t.Error("it goes on")
	}
}
