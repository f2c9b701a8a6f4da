//go:build btrlog_synctest

package heal_test

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cluster/heal"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// The first log is as large as all others together, so equal numbers of logs are no even load.
func TestRebalanceEvensOutBytesAndLosesNothing(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		const logs, recordsEach, recordBytes = 13, 4, 64 << 10
		c := newHealingCluster(t, time.Hour, "n1", "n2", "n3")
		client, ctx := c.Client(), cluster.Patient(t)
		var writers []*btrlog.Writer
		for k := range logs {
			records := recordsEach
			if k == 0 {
				records *= logs - 1
			}
			c.Create(client, fmt.Sprint("log", k), btrlog.LogOptions{})
			w := c.Writer(client, fmt.Sprint("log", k))
			cluster.AppendSizes(ctx, t, w, slices.Repeat([]int{recordBytes}, records)...)
			writers = append(writers, w)
		}
		for _, name := range []string{"n4", "n5", "n6"} {
			c.Start(name)
		}

		wait.For(t, "a rebalance with all nodes begins", func() bool {
			plan := verb(c, heal.Request{Verb: heal.Rebalance}).Balance
			return plan != nil && len(plan.Nodes) == 6
		})
		// This weighs the logs by what was written, and so needs no figure of the planner.
		wait.For(t, "no node has more than 1.2 times the mean load", func() bool {
			loads := map[string]float64{}
			var total, highest float64
			for _, w := range writers {
				for name := range strings.FieldsSeq(cluster.NodesOf(t, client, w.Info().Log)) {
					loads[name] += float64(w.Committed())
					total += float64(w.Committed())
					highest = max(highest, loads[name])
				}
			}
			return highest <= 1.2*total/6
		})

		for _, w := range writers {
			last := cluster.AppendSizes(ctx, t, w, recordBytes)
			for record, err := range c.Reader(client, w.Info().Log).Scan(ctx, 1, last) {
				if err != nil || !bytes.Equal(record.Data, cluster.Record(record.LSN, recordBytes)) {
					t.Fatalf("%s, LSN %d: %.20q, %v", w.Info().Log, record.LSN, record.Data, err)
				}
			}
		}
	})
}
