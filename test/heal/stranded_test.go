package heal_test

import (
	"sync/atomic"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// The nodes fail after the open's roll call, which has found them alive.
func TestAnOpenLeavesNodesThatFailUnderIt(t *testing.T) {
	for name, failure := range map[string]struct {
		before, during string
	}{
		"as it records its usual nodes": {during: "a1"},
		"as it begins a rescue":         {before: "a1", during: "a2"},
	} {
		t.Run(name, func(t *testing.T) {
			cluster.Simulate(t, func(t *testing.T) {
				c := cluster.New(t)
				for _, name := range []string{"a1", "a2", "b1", "b2"} {
					c.Zones[name] = name[:1]
					c.Start(name)
				}
				store := &gatedStore{Store: c.Store}
				client := c.Client(func(cfg *btrlog.Config) { cfg.Store = store })
				c.Create(client, "log", btrlog.LogOptions{Survive: btrlog.SurviveZoneAndNodeCheap})
				first := c.Writer(client, "log")
				last := cluster.Fill(t, first, 5)
				if err := first.Close(cluster.Patient(t)); err != nil {
					t.Fatal(err)
				}

				if failure.before != "" {
					c.Stop(failure.before)
				}
				var writes atomic.Int32
				hold := func(string) {
					if writes.Add(1) == 2 { // the first acquires the epoch, and the roll call follows
						c.Stop(failure.during)
					}
				}
				store.holds.Store(&hold)

				w := c.Writer(client, "log")
				if got := w.Info().Recovered; got != last {
					t.Errorf("the log was recovered through LSN %d, want %d", got, last)
				}
				cluster.Check(t, c.Reader(client, "log"), 1, cluster.Fill(t, w, 3))
			})
		})
	}
}
