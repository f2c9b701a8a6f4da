package faults_test

import (
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// A node that has lost its files abstains from the first open that brings it a log (D6). The open
// could do without it, but another member is down.
func TestOpenNeedsAnAbstainerBecauseANodeIsDown(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3", "n4")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{Nodes: []string{"n1", "n2", "n3"}})
	last := cluster.Fill(t, c.Writer(client, "orders"), 3)
	c.RestartWithoutFiles("n4")
	c.Stop("n2")
	w, err := c.Client().OpenWriter(t.Context(), "orders", btrlog.WriterOptions{Replace: map[string]string{"n1": "n4"}})
	if err != nil || w.Info().Recovered != last {
		t.Fatalf("the takeover after LSN %d: %v", last, err)
	}
	cluster.Check(t, c.Reader(client, "orders"), 1, cluster.Fill(t, w, 3))
}
