package faults_test

import (
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/localdir"
)

func TestANewNodeRefusesACopyOfTheBucketWhileTheOriginalRuns(t *testing.T) {
	t.Parallel()
	c := cluster.New(t)
	c.Start("n1")
	copied, err := localdir.Open(t.TempDir(), localdir.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = copied.Close() })
	for o, err := range objstore.All(t.Context(), c.Store, "") {
		if err != nil {
			t.Fatal(err)
		}
		body, info, err := objstore.ReadAll(t.Context(), c.Store, o.Key, 1<<20)
		if err == nil {
			_, err = copied.Put(t.Context(), o.Key, body, info.Metadata, objstore.Always())
		}
		if err != nil && !objstore.Lost(err) {
			t.Fatal(err)
		}
	}
	c.Configure = func(cfg *node.Config) { cfg.Store = copied }
	dir := t.TempDir()
	for range 2 { // the first refusal leaves nothing that would admit the second start
		if err := startError(c, "n4", dir); err == nil || !strings.Contains(err.Error(), "on another object store") {
			t.Fatalf("the start beside the original: %v", err)
		}
	}
	c.Stop("n1")
	if err := startError(c, "n4", dir); err != nil {
		t.Fatalf("the start without the original: %v", err)
	}
}
