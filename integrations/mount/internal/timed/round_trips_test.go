// Package timed_test has the tests of mounts on a simulated clock, without the kernel.
package timed_test

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mount"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/lab/rig/planted"
)

func TestMain(m *testing.M) { os.Exit(planted.SimulatedMain(m)) }

func TestAColdMountTakesFewSerialRequests(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.NewPlain(t, cluster.OneShard, cluster.Three...)
		cfg := mount.Config{Log: "db", CacheDir: t.TempDir(), Checkpoints: true, Logger: cluster.Logger(t)}
		_, err := c.Client().As(btrlog.Mark{Kind: mount.Kind}).Create(t.Context(), cfg.Log, btrlog.LogOptions{})
		cluster.Must(t, err)
		ctx, crash := context.WithCancel(t.Context())
		old, err := mount.OpenUnattached(ctx, c.Client(), cfg)
		cluster.Must(t, err)
		cluster.Must(t, old.Create("stored", make([]byte, 1<<20)))
		cluster.Must(t, old.Checkpoint())
		cluster.Must(t, old.Create("logged", []byte("after the checkpoint")))
		crash()
		<-time.After(2 * mount.TakeoverAfter)

		store := &cluster.DistantStore{Store: c.Store}
		client := c.Client(func(cfg *btrlog.Config) { cfg.Store = store })
		var next *mount.Unattached
		store.WantSerial(t, "a cold mount", 10, func() {
			next, err = mount.OpenUnattached(t.Context(), client, cfg)
			cluster.Must(t, err)
		})
		if got, err := next.Read("logged"); string(got) != "after the checkpoint" {
			t.Error(violation.Errorf("the file has %q, %v", got, err))
		}
		cluster.Must(t, next.Close())
	})
}
