//go:build btrlog_synctest

package timed_test

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/lst/vfs"
)

// For small commits, a node fills new files with zeros. In an import, that would double its writes.
func TestAnImportIsWrittenToDiskOnce(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		const batches, batchRecords, recordBytes = 32, 7, 128 << 10
		var read, written atomic.Int64
		c := cluster.NewPlain(t, func(cfg *node.Config) {
			cfg.FS = meteredDisk{FS: vfs.NewMem(vfs.MemOptions{}), read: &read, written: &written}
			cfg.Shards = 1
			cfg.SegmentBytes = 4 << 20
		}, "n1")
		client, ctx := c.Client(), cluster.Patient(t)
		c.Create(client, "import", btrlog.LogOptions{Replicas: 1, SegmentBytes: 1 << 20})
		w := c.Writer(client, "import")

		batch := slices.Repeat([][]byte{make([]byte, recordBytes)}, batchRecords)
		for range 2 { // the first round shows the node how large the commits are
			written.Store(0)
			for range batches {
				_, last, err := w.AppendBatch(ctx, batch)
				cluster.Must(t, err)
				cluster.Must(t, w.Sync(ctx, last))
				<-time.After(10 * time.Millisecond) // archiving keeps up
			}
		}

		times := float64(written.Load()) / (batches * batchRecords * recordBytes)
		t.Logf("the node has written each byte %.2f times", times)
		if times < 1 || times > 1.15 {
			t.Error("want once")
		}
	})
}
