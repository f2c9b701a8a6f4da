package faults_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/memory"
)

// copyStore returns a copy of everything in a store.
func copyStore(t *testing.T, from objstore.Store) objstore.Store {
	t.Helper()
	to := memory.New(memory.Options{})
	for o, err := range objstore.All(t.Context(), from, "") {
		if err != nil {
			t.Fatal(err)
		}
		body, info, err := objstore.ReadAll(t.Context(), from, o.Key, 1<<30)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := to.Put(t.Context(), o.Key, body, info.Metadata, objstore.Condition{}); err != nil {
			t.Fatal(err)
		}
	}
	return to
}

// A copy of the object store still names the original nodes. Whatever epoch a client acquires in
// the copy, the nodes refuse its opens, appends and deletes.
func TestClientOfACopiedStore(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{})
	w := c.Writer(client, "orders")
	last := cluster.Fill(t, w, 50)
	copied := copyStore(t, c.NodeStore.Store)
	other := c.Client(func(cfg *btrlog.Config) { cfg.Store = copied })
	if err := w.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	w = c.Writer(client, "orders") // one epoch ahead of the copy: its next open wins the same number
	for try := range 3 {
		_, err := other.OpenWriter(t.Context(), "orders", btrlog.WriterOptions{})
		if !errors.Is(err, btrlog.ErrInvalid) || !strings.Contains(err.Error(), "another object store") {
			t.Fatalf("open %d with a copied store: %v", try+1, err)
		}
		last = cluster.Fill(t, w, 10)
	}
	if n := cluster.Values(other)["btrlog_client_refusals_total not-on-record"]; n == 0 {
		t.Error("the metrics do not show why the opens were refused")
	}
	if err := other.Delete(t.Context(), "orders"); !errors.Is(err, btrlog.ErrInvalid) {
		t.Errorf("deletion with a copied store: %v", err)
	}
	last = cluster.Fill(t, w, 10)
	cluster.Check(t, c.Reader(client, "orders"), 1, last)
}
