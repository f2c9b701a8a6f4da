package test

import (
	"slices"
	"testing"

	"github.com/btrlog/btrlog/integrations/kafka/internal/lab"
	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// The stages s3, gcs and azure run this on their servers.
func TestProgramsOnAStore(t *testing.T) {
	t.Parallel()
	l := &lab.Lab{Group: process.Group{Program: must(build.Program(build.NoClouds)), Dir: t.TempDir()}}
	l.Store = must(process.StoreBelow(l.Dir, "kafka"))
	l.MustStart(t, 3)
	t.Cleanup(l.Close)
	g := must(l.AddGateway(0, "--store", l.Store, "--timeout=1m", "--takeover=1m", "--maintain-every=100ms"))
	cluster.Must(t, g.Start(t.Context()))
	w := dial(t, g.Address)
	w.create("t", 1, "cleanup.policy=compact", eager)
	w.produce("t", batchOf("a=1", "b=1", "a=2"))
	wait.For(t, "the compacted records, which only a chunk in the store has", func() bool {
		return slices.Equal(w.readAll("t"), []record{
			{offset: 1, key: "b", value: "1"},
			{offset: 2, key: "a", value: "2"},
		})
	})
}
