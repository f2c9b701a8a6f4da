package crowd

import (
	"context"
	"fmt"

	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

// archiving is what the nodes together have done for each byte that was appended.
type archiving struct{ readBack, uploaded float64 }

// archivedRows compares a crowd with one log, from the first append until the object store has the
// last. In a shorter run, the crowd would fill no segment.
func (b *bench) archivedRows(ctx context.Context) error {
	const clients, bytes = 32, 8 << 10
	length := 6 * b.length

	var alone, together []float64
	for range b.rounds {
		one, err := b.measureOn(ctx, b.nodes, plan{clients: 1, logs: 1, bytes: bytes, length: length, archived: true})
		if err != nil {
			return err
		}
		many, err := b.measureOn(ctx, b.nodes,
			plan{clients: clients, logs: logsEach, bytes: bytes, length: length, archived: true})
		if err != nil {
			return err
		}
		alone = append(alone, one.rate)
		together = append(together, many.rate)
	}

	rate := stats.Compare(together, alone)
	what := fmt.Sprintf("%d clients until all is archived: %.0f MB/s over %.0f of one log", clients, rate.A, rate.B)
	b.rows.AtLeast(what, rate, 0.85, 1)
	return nil
}

func archivingOf(ctx context.Context, nodes *cluster.Cluster, appended int64) (a archiving, err error) {
	for _, pid := range nodes.Pids() {
		read, err := load.DeviceReads(pid)
		if err != nil {
			return a, err
		}
		a.readBack += float64(read) / float64(appended)
	}

	// The metric includes downloads, but a node fetches only a few bytes of each object.
	metrics, err := nodes.Metrics(ctx, nodes.Addresses()...)
	a.uploaded = metrics["btrlog_object_store_bytes_total"].Sum / float64(appended)
	return a, err
}
