package timed_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

// lateInstall holds back every second write of a log's metadata.
type lateInstall struct {
	objstore.Store
	writes int
	during func()
}

func (s *lateInstall) Put(
	ctx context.Context, key string, body []byte, m map[string]string, cond objstore.Condition,
) (objstore.Info, error) {
	if strings.HasPrefix(key, "logs/") {
		s.writes++
		if s.writes%2 == 0 {
			s.during()
		}
	}
	return s.Store.Put(ctx, key, body, m, cond)
}

func TestAnOpenerThatWaitsForItsTurnIsNotSilent(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, cluster.Three...)
		store := new(lateInstall)
		_, r := cluster.Watched(c)
		opener := c.Client(func(cfg *btrlog.Config) { store.Store, cfg.Store = cfg.Store, store })
		heard := false
		store.during = func() {
			<-time.After(time.Second)
			heard = cluster.SilenceOf(t, r) < cluster.Quiet
		}
		wait.For(t, "the nodes to hear an opener a second after its fence", func() bool {
			store.writes = 0
			c.Writer(opener, "orders")
			return heard
		})

		store.during = func() {
			wait.For(t, "a standby to replace an opener whose store hangs", func() bool {
				return cluster.SilenceOf(t, r) > cluster.Quiet
			})
		}
		store.writes = 0
		_, err := opener.OpenWriter(cluster.Patient(t), "orders", btrlog.WriterOptions{})
		cluster.Must(t, err)
	})
}
