package client_test

import (
	"bytes"
	"errors"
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

func openLogs(c *cluster.Cluster, client *btrlog.Client, prefix string, count int) (writers []*btrlog.Writer) {
	for i := range count {
		name := fmt.Sprint(prefix, i)
		c.Create(client, name, btrlog.LogOptions{})
		writers = append(writers, c.Writer(client, name))
	}
	return writers
}

// What the logs take while the nodes are away is bounded in sum, and commits when they return.
func TestLogsOfAClientShareOneBudget(t *testing.T) {
	c := cluster.New(t, "a", "b", "c")
	client := c.Client()
	writers := openLogs(c, client, "log", 16)
	idle := openLogs(c, client, "idle", 1)[0]
	c.Stop("a")
	c.Stop("b")
	record := make([]byte, 8192)
	for range 190 { // a lone log may take its whole window
		_, err := writers[0].TryAppend(make([]byte, 64<<10))
		cluster.Must(t, err)
	}
	for taken := true; taken; {
		taken = false
		for _, w := range writers {
			if _, err := w.TryAppend(record); !errors.Is(err, btrlog.ErrWindowFull) {
				cluster.Must(t, err)
				taken = true
			}
		}
		if kept := client.Stats().RetainedBytes; kept > 20<<20 {
			t.Fatalf("the writers hold %d bytes", kept)
		}
	}
	if _, err := idle.TryAppend(make([]byte, 1<<20)); err != nil {
		t.Errorf("a log with nothing to wait for is refused: %v", err)
	}
	c.Start("a")
	for _, w := range writers {
		cluster.Must(t, w.Sync(cluster.Patient(t), w.Info().Next-1))
	}
}

// Some records exceed a log's share, so their logs queue. A node that is down changes nothing.
func TestBusyLogsOfMixedSizesAllCommit(t *testing.T) {
	c := cluster.NewForLargeRecords(t)
	ctx := cluster.Patient(t)
	client := c.Client()
	writers := openLogs(c, client, "log", 24)
	c.Stop("n3")
	sizes := []int{1 << 20, 100, 8192, 1500, 200_000, 0, 8192}
	var wg sync.WaitGroup
	for _, w := range writers {
		wg.Go(func() {
			for i, size := range sizes {
				if _, err := w.Append(ctx, cluster.Record(btrlog.LSN(i+1), size)); err != nil {
					t.Error(err)
				}
			}
			if err := w.Sync(ctx, btrlog.LSN(len(sizes))); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	for _, w := range writers {
		cluster.Must(t, w.Close(ctx))
	}
	for log := range writers {
		r := c.Reader(client, fmt.Sprint("log", log))
		for i, size := range sizes {
			lsn := btrlog.LSN(i + 1)
			if got, err := r.Read(ctx, lsn, nil); err != nil || !bytes.Equal(got, cluster.Record(lsn, size)) {
				t.Fatalf("log %d, LSN %d: %d bytes, %v", log, lsn, len(got), err)
			}
		}
	}
}

// afterBatch holds a shard up after each batch with records.
type afterBatch func()

func (hold afterBatch) Batch(_, _, records int, _ time.Duration) {
	if records > 0 {
		hold()
	}
}

// Each client has one log, and so may fill its whole window until the nodes tell it otherwise.
func TestCrowdedNodesSlowTheirClientsAndFailNobody(t *testing.T) {
	const clients, size, window, afterCredit = 6, 32 << 10, 4 << 20, 64
	c := cluster.New(t)
	ctx := cluster.Patient(t)
	var crowded atomic.Bool
	var opened [clients]atomic.Pointer[btrlog.Writer]
	full := func() (bool, error) {
		var inFlight btrlog.LSN
		for i := range opened {
			w := opened[i].Load()
			inFlight += w.Info().Next - 1 - w.Committed()
		}
		return crowded.Load() || inFlight*size >= clients*window/2, nil
	}
	c.Configure = func(cfg *node.Config) {
		cfg.Shards = 1
		cfg.SegmentBytes = 16 << 20
		// This makes the node slower than its clients on any machine. A timeout shows below.
		cfg.Observer = afterBatch(func() { _ = wait.Poll(ctx, "full windows", full) })
	}
	c.Start("n1")
	var writers []*btrlog.Writer
	for i := range clients {
		client, name := c.Client(), fmt.Sprint("log", i)
		c.Create(client, name, btrlog.LogOptions{Replicas: 1})
		w, err := client.OpenWriter(ctx, name, btrlog.WriterOptions{WindowBytes: window})
		cluster.Must(t, err)
		opened[i].Store(w)
		writers = append(writers, w)
	}
	var load sync.WaitGroup
	for _, w := range writers {
		load.Go(func() {
			for lsn, left := btrlog.LSN(1), afterCredit; left > 0; lsn++ {
				if _, err := w.Append(ctx, cluster.Record(lsn, size)); err != nil {
					t.Error(err)
					return
				}
				if crowded.Load() {
					left--
				}
			}
		})
	}
	defer load.Wait()
	defer crowded.Store(true)
	wait.For(t, "the node to grant a credit", func() bool { return c.Total("btrlog_node_credit_bytes", "") > 0 })
	crowded.Store(true)
	load.Wait()
	for _, w := range writers {
		last := w.Info().Next - 1
		cluster.Must(t, w.Sync(ctx, last))
		got, err := c.Reader(c.Client(), w.Info().Log).Read(ctx, last, nil)
		if err != nil || !bytes.Equal(got, cluster.Record(last, size)) {
			t.Errorf("log %s, LSN %d: %d bytes, %v", w.Info().Log, last, len(got), err)
		}
	}
	wait.For(t, "the credit to end", func() bool { return c.Total("btrlog_node_credit_bytes", "") == 0 })
}

// Pages are too large to share a datagram. On a stream, each would cost a system call and an ack.
func TestABusyLogSendsItsPagesTogether(t *testing.T) {
	c := cluster.NewForLargeRecords(t)
	client := c.Client(func(cfg *btrlog.Config) { cfg.MaxDatagramBytes = 1400 })
	w := openLogs(c, client, "log", 1)[0]
	const pages = 200
	// The first rounds may end before the streams are open.
	wait.For(t, "three nodes to get fewer appends than there are pages", func() bool {
		before := c.Total("btrlog_node_requests_total", "append")
		var last btrlog.LSN
		var err error
		for range pages {
			last, err = w.Append(cluster.Patient(t), make([]byte, 8192))
			cluster.Must(t, err)
		}
		cluster.Must(t, w.Sync(cluster.Patient(t), last))
		got := c.Total("btrlog_node_requests_total", "append") - before
		return 0 < got && got < pages
	})
}
