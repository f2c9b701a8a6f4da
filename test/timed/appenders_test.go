//go:build btrlog_synctest

package timed_test

import (
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/memnet"
	"github.com/btrlog/btrlog/lst/vfs"
)

// slowWrites makes a shard take this long for each batch with records.
type slowWrites time.Duration

func (s slowWrites) Batch(_, _, records int, _ time.Duration) {
	if records > 0 {
		<-time.After(time.Duration(s))
	}
}

// FL10. In each round one caller appends nothing more, and the others must not wait for it.
func TestALargeGroupSharesItsSends(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		const callers, rounds, write = 40, 30, 200 * time.Microsecond
		c := cluster.NewPlain(t, func(cfg *node.Config) {
			cfg.FS = vfs.NewMem(vfs.MemOptions{})
			cfg.Shards = 1
			cfg.Observer = slowWrites(write)
		}, "n1")
		client := c.Client()
		c.Create(client, "log", btrlog.LogOptions{Replicas: 1})
		w := c.Writer(client, "log")
		cluster.Fill(t, w, 1)
		ctx := cluster.Patient(t)

		before := c.Total("btrlog_node_requests_total", "append")
		began := time.Now()
		var all sync.WaitGroup
		for caller := range callers {
			all.Go(func() {
				for range min(1+caller, rounds) {
					lsn, err := w.Append(ctx, []byte("commit"))
					if err == nil {
						err = w.Sync(ctx, lsn)
					}
					if err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
		all.Wait()
		took := time.Since(began)
		sends := c.Total("btrlog_node_requests_total", "append") - before
		const roundTrip = write + 2*memnet.Delay
		if sends > 3*rounds || took > 2*rounds*roundTrip {
			t.Errorf("%d rounds took %v sends and %v", rounds, sends, took)
		}
	})
}
