//go:build timing

package own_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/own"
)

// forgetful is a SetState that keeps nothing.
type forgetful struct{}

func (forgetful) Reset(context.Context, []byte) error { return nil }
func (forgetful) Apply(int, btrlog.Record) error      { return nil }

// medianTakeover lets hosts replace each other. It measures from the moment when a standby has
// decided to take over until it serves. run must call served, and then commit some records.
func medianTakeover(
	t *testing.T, c *cluster.Cluster, name string, run func(*btrlog.Client, own.Config, func()) error,
) time.Duration {
	t.Helper()
	var times []time.Duration
	for range 12 {
		client := c.Client(func(cfg *btrlog.Config) { cfg.Store = &cluster.DistantStore{Store: c.Store} })
		cfg := config()
		cfg.Log = name
		cfg.TakeoverAfter = time.Second
		var began time.Time
		cfg.Permit = func() error {
			began = time.Now()
			return nil
		}
		cluster.Must(t, run(client, cfg, func() { times = append(times, time.Since(began)) }))
		cluster.Must(t, client.Close())
	}
	times = times[1:] // the first has created the logs
	slices.Sort(times)
	t.Logf("%s: %v", name, times)
	return times[len(times)/2]
}

// This is a benchmark for an idle machine, so no stage runs it. The rig needs a *testing.T.
func TestATakeoverOfASetTakesAtMostThreeOfOneLog(t *testing.T) {
	const members = 64
	c := cluster.New(t, cluster.Three...)
	one := medianTakeover(t, c, "log", func(client *btrlog.Client, cfg own.Config, served func()) error {
		cfg.State = new(lines)
		return own.Run(t.Context(), client, cfg, func(ctx context.Context, log *own.Log) error {
			served()
			_, err := log.Commit(ctx, []byte("record"))
			return err
		})
	})
	all := medianTakeover(t, c, "set", func(client *btrlog.Client, cfg own.Config, served func()) error {
		set := own.SetConfig{Config: cfg, Members: members, State: forgetful{}}
		return own.RunSet(t.Context(), client, set, func(ctx context.Context, set *own.Set) error {
			served()
			for member := range members {
				if _, err := set.Append(ctx, member, []byte("record")); err != nil {
					return err
				}
			}
			return set.Sync(ctx, set.Last())
		})
	})

	ratio := float64(all) / float64(one)
	t.Logf("the median takeover takes %v for one log, and %v for %d: %.2f times as long", one, all, members, ratio)
	if ratio > 3 {
		t.Error("that is more than three times as long")
	}
}
