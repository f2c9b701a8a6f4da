package faults_test

import (
	"bytes"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// handedRecord returns the record at an LSN. The sizes need datagrams and streams.
func handedRecord(lsn btrlog.LSN) []byte {
	return cluster.Record(lsn, []int{100, 3000, 200, 70_000, 500}[lsn%5])
}

// Four logs begin in shard 0 of every node. They are written, followed and archived while the
// nodes spread them over two shards.
func TestBusyLogsSpreadOverTheShards(t *testing.T) {
	t.Run("plain", func(t *testing.T) { spreadBusyLogs(t, cluster.New(t, cluster.Three...)) })
	t.Run("sealed", func(t *testing.T) { spreadBusyLogs(t, cluster.NewSecure(t)) })
}

func spreadBusyLogs(t *testing.T, c *cluster.Cluster) {
	restart := func(change func(*node.Config)) {
		c.Configure = change
		for _, name := range cluster.Three {
			c.Stop(name)
			c.Start(name)
		}
	}
	restart(cluster.OneShard)
	client := c.Client()
	ctx := cluster.Patient(t)
	writers := make([]*btrlog.Writer, 4)
	for i := range writers {
		c.Create(client, fmt.Sprint("log", i), btrlog.LogOptions{SegmentBytes: 1 << 20})
		writers[i] = c.Writer(client, fmt.Sprint("log", i))
		cluster.AppendSizes(ctx, t, writers[i], len(handedRecord(1)))
		wait.For(t, "every node to store the log", func() bool { return allStore(c, i+1) })
	}
	restart(func(cfg *node.Config) {
		cfg.BalanceEvery = 250 * time.Millisecond
		cfg.BalanceAbove = 1
	})

	var stop atomic.Bool
	var wg sync.WaitGroup
	for _, w := range writers {
		r := c.Reader(client, w.Info().Log)
		last := atomic.Uint64{}
		wg.Go(func() {
			for lsn := w.Info().Next; last.Load() == 0; lsn++ {
				if stop.Load() {
					last.Store(uint64(lsn))
				}
				_, err := w.Append(ctx, handedRecord(lsn))
				if err == nil {
					err = w.Sync(ctx, lsn)
				}
				if err != nil {
					t.Errorf("LSN %d: %v", lsn, err)
					return
				}
			}
		})
		wg.Go(func() {
			for rec, err := range r.Follow(ctx, 1) {
				if err != nil || !bytes.Equal(rec.Data, handedRecord(rec.LSN)) {
					t.Errorf("the follower gets %.30q at LSN %d: %v", rec.Data, rec.LSN, err)
				}
				if err != nil || uint64(rec.LSN) == last.Load() {
					return
				}
			}
		})
	}
	func() {
		defer wg.Wait()
		defer stop.Store(true)
		for _, name := range cluster.Three {
			wait.For(t, name+" to hand a log over", func() bool {
				return cluster.Total(c.Nodes[name].Metrics(), "btrlog_node_handovers_total", "done") > 0
			})
		}
	}()

	restart(nil)
	if !allStore(c, len(writers)) {
		t.Error("a node has lost a log, doubts one, or has one twice")
	}
	for _, old := range writers {
		name := old.Info().Log
		tail := old.Committed()
		if next := c.Writer(client, name).Info().Next; next != tail+1 {
			t.Errorf("%s goes on at LSN %d, want %d", name, next, tail+1)
		}
		for rec, err := range c.Reader(client, name).Scan(ctx, 1, tail) {
			if err != nil || !bytes.Equal(rec.Data, handedRecord(rec.LSN)) {
				t.Fatalf("%s has %.30q at LSN %d: %v", name, rec.Data, rec.LSN, err)
			}
		}
	}
}

// allStore reports whether each node has the given number of active logs, none of them in doubt.
func allStore(c *cluster.Cluster, logs int) bool {
	for _, n := range c.Nodes {
		count := 0
		for _, s := range n.Status().Detail {
			for _, l := range s.Logs {
				if l.Activated != 0 && !l.Unsure && l.DoubtFrom == 0 {
					count++
				}
			}
		}
		if count != logs {
			return false
		}
	}
	return true
}
