//go:build btrlog_synctest

package timed_test

import (
	"slices"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// A scan's memory must not grow with the log, however slow its caller is.
func TestAColdScanReadsOnlyALittleAhead(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		const records, recordBytes, parallel, readBytes = 1024, 4 << 10, 4, 64 << 10
		c := cluster.New(t, "n1")
		client, ctx := c.Client(), cluster.Patient(t)
		info := c.Create(client, "log", btrlog.LogOptions{Replicas: 1, SegmentBytes: 1 << 20})
		w := c.Writer(client, "log")
		for range records {
			_, err := w.Append(ctx, make([]byte, recordBytes))
			cluster.Must(t, err)
		}
		c.CloseArchived(w)

		a, err := archive.New(c.Store, archive.Options{Parallel: parallel, ReadBytes: readBytes})
		cluster.Must(t, err)
		var consumed, mostAhead int
		for record, err := range a.Reader(protocol.LogID(info.ID)).Scan(ctx, 1, records, archive.Watermark{}) {
			cluster.Must(t, err)
			consumed += len(record.Data)
			<-time.After(time.Millisecond) // the clock moves only when the scan can do no more
			mostAhead = max(mostAhead, int(a.Counters().Get.Bytes)-consumed)
		}

		// The factor leaves room for the ends of the objects, which hold their indexes.
		if consumed != records*recordBytes || mostAhead > 3*parallel*readBytes {
			t.Errorf("the scan gave %d bytes, and was up to %d bytes ahead", consumed, mostAhead)
		}
	})
}

func TestAColdRecordCostsOneGetOnceItsIndexIsKnown(t *testing.T) {
	for prefix, packEvery := range map[string]time.Duration{"arch/": -1, "pack/": time.Second} {
		t.Run(prefix, func(t *testing.T) {
			cluster.Simulate(t, func(t *testing.T) {
				// A smaller range would be read whole, together with its index.
				const records, recordBytes = 100, 2 << 10
				c := cluster.NewPlain(t, func(cfg *node.Config) {
					cfg.Shards = 1
					cfg.PackEvery = packEvery
				}, "n1")
				writers := openMany(c, c.Client(), 4, btrlog.LogOptions{Replicas: 1, FlushAge: time.Second})
				for _, w := range writers {
					cluster.AppendSizes(t.Context(), t, w, slices.Repeat([]int{recordBytes}, records)...)
				}
				last := writers[len(writers)-1].Info()
				wait.For(t, "the last log to be archived", func() bool { return c.ArchivedOf(last.Log) == records })
				if countObjects(c, prefix) == 0 {
					t.Fatalf("nothing is archived in %s", prefix)
				}

				a, err := archive.New(c.Store, archive.Options{})
				cluster.Must(t, err)
				r := a.Reader(protocol.LogID(last.ID))
				_, err = r.Read(t.Context(), 1, archive.Watermark{}, nil)
				cluster.Must(t, err)
				before := c.Store.Requests.Load()
				_, err = r.Read(t.Context(), records, archive.Watermark{}, nil)
				cluster.Must(t, err)
				if requests := c.Store.Requests.Load() - before; requests != 1 {
					t.Errorf("the second record took %d requests", requests)
				}
			})
		})
	}
}
