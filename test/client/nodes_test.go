package client_test

import (
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore"
)

func TestPlacementSkipsDamagedNodeRecord(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client()
	if _, err := c.Store.Put(t.Context(), "nodes/n0.json", []byte("{"), nil, objstore.Always()); err != nil {
		t.Fatal(err)
	}
	if nodes, err := client.Nodes(t.Context()); err == nil {
		t.Errorf("Nodes returned an incomplete list without an error: %v", nodes)
	}
	c.Create(client, "orders", btrlog.LogOptions{})
	cluster.Fill(t, c.Writer(client, "orders"), 1)
}
