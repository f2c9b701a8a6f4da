//go:build btrlog_synctest

package timed_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/lst/vfs"
)

// slowShard makes a shard take this long for each record.
type slowShard time.Duration

func (s slowShard) Batch(_, _, records int, _ time.Duration) {
	<-time.After(time.Duration(s) * time.Duration(records))
}

// Without the node's credit, each client would keep megabytes in flight.
func TestACrowdKeepsLittleInFlightAndLetsALoneCommitPass(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		const clients, logsEach, recordBytes, mostInFlight = 8, 4, 8 << 10, 10 << 20
		c := cluster.NewPlain(t, func(cfg *node.Config) {
			cfg.FS = vfs.NewMem(vfs.MemOptions{})
			cfg.Shards = 1
			cfg.SegmentBytes = 16 << 20
			cfg.Observer = slowShard(200 * time.Microsecond)
		}, "n1")
		open := func(client *btrlog.Client, name string) *btrlog.Writer {
			c.Create(client, name, btrlog.LogOptions{Replicas: 1})
			return c.Writer(client, name)
		}
		lone := open(c.Client(), "lone")
		var crowd []*btrlog.Writer
		for i := range clients {
			client := c.Client()
			for j := range logsEach {
				crowd = append(crowd, open(client, fmt.Sprint("bulk", i, "-", j)))
			}
		}

		ctx := cluster.Patient(t)
		var stop atomic.Bool
		var flood sync.WaitGroup
		defer flood.Wait()
		defer stop.Store(true)
		for _, w := range crowd {
			flood.Go(func() {
				record := make([]byte, recordBytes)
				var last btrlog.LSN
				var err error
				for err == nil && !stop.Load() {
					last, err = w.Append(ctx, record)
				}
				if err == nil {
					err = w.Sync(ctx, last)
				}
				if err != nil {
					t.Error(err)
				}
			})
		}

		<-time.After(3 * time.Second) // what was sent before the first credit has drained by then
		cluster.Fill(t, lone, 1)
		var inFlight int
		for _, w := range crowd {
			inFlight += int(w.Info().Next-1-w.Committed()) * recordBytes
		}
		t.Logf("%d MiB are in flight", inFlight>>20)
		if inFlight == 0 || inFlight > mostInFlight {
			t.Errorf("want some, and at most %d MiB", mostInFlight>>20)
		}
	})
}
