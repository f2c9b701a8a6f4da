package btrlog_test

import (
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/objstore"
)

func TestPlacementSkipsDamagedNodeRecord(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "n1", "n2", "n3")
	client := c.client()
	if _, err := c.store.Put(t.Context(), "nodes/n0.json", []byte("{"), nil, objstore.Always()); err != nil {
		t.Fatal(err)
	}
	if nodes, err := client.Nodes(t.Context()); err == nil {
		t.Errorf("Nodes returned an incomplete list without an error: %v", nodes)
	}
	c.create(client, "orders", btrlog.LogOptions{})
	fill(t, c.writer(client, "orders"), 1)
}
