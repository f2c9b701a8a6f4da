//go:build btrlog_synctest

package timed_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// Each attempt writes nearly a file to the two nodes that it reaches (P18).
func TestFailedOpensDoNotFillTheNodes(t *testing.T) {
	const file, attempts, mostFiles = 1 << 20, 30, 10
	for _, budget := range []int64{0, 4 * file} {
		t.Run(fmt.Sprint("budget=", budget), func(t *testing.T) {
			cluster.Simulate(t, func(t *testing.T) {
				c := cluster.New(t)
				c.Configure = func(cfg *node.Config) {
					cluster.OneShard(cfg)
					cfg.SegmentBytes = file
					cfg.DiskBudgetBytes = budget
				}
				for _, name := range cluster.Three {
					c.Start(name)
				}
				last := abandonTail(c, 24, 32<<10)

				standby := c.Client(func(cfg *btrlog.Config) { cfg.Timeout = 2 * time.Second })
				for attempt := range attempts {
					if _, err := standby.OpenWriter(t.Context(), "log", btrlog.WriterOptions{}); err == nil {
						t.Fatal("the log opens without its third node")
					}
					if files := len(c.SegmentFiles("n1")); files > mostFiles {
						t.Fatalf("n1 has %d files after %d attempts", files, attempt+1)
					}
				}

				client := c.Client()
				recoverTail(c, client, last)
				c.Create(client, "neighbour", btrlog.LogOptions{})
				cluster.Fill(t, c.Writer(client, "neighbour"), 10)
			})
		})
	}
}
