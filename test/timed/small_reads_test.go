package timed_test

import (
	"bytes"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// The sizes are those for a datagram, a stream and HTTP. Each read has a new reader, which has
// nothing in its cache.
func TestSmallReadsNeedNoHTTP(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, cluster.Three...)
		_, w := ordersOn(c, btrlog.LogOptions{})
		sizes := []int{20, 1000, 8192, 100_000, 20}
		cluster.AppendSizes(cluster.Patient(t), t, w, sizes...)
		client := c.Client(func(cfg *btrlog.Config) { cfg.MaxDatagramBytes = 1400 })
		read := func(i int) {
			lsn := btrlog.LSN(i + 1)
			data, err := c.Reader(client, "orders").Read(cluster.Patient(t), lsn, nil)
			if !bytes.Equal(data, cluster.Record(lsn, sizes[i])) {
				t.Fatalf("LSN %d has %d bytes: %v", lsn, len(data), err)
			}
		}
		for i, size := range sizes {
			wait.For(t, "a read by the path for its size", func() bool {
				before := c.ByHTTP()
				read(i)
				return c.ByHTTP() > before == (size > 16<<10)
			})
		}
		for _, name := range cluster.Three {
			c.Stop(name)
			for i := range sizes {
				read(i)
			}
			c.Start(name)
		}
	})
}
