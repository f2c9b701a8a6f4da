package busy

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/internal/testkit/stats"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// nodeCost is what a node spends on the bytes that a client appends, until they are archived.
type nodeCost struct {
	rate      float64 // MB/s
	readBack  float64 // bytes read from the device for each byte appended
	seconds   float64 // of CPU time for each GB appended
	peakBytes int64
}

// readBackRows measures one log and eight, with records of 8 KiB and the store in storeDir.
func readBackRows(ctx context.Context, cfg cluster.Config, storeDir string, length time.Duration, rounds int) error {
	var rows stats.Rows
	for _, logs := range []int{1, 8} {
		var rates, reads, seconds []float64
		var peak int64
		for range rounds {
			c, err := measureCost(ctx, cfg, storeDir, plan{Logs: logs, Clients: 1, Bytes: 8 << 10, Length: length})
			if err != nil {
				return err
			}
			fmt.Fprintf(os.Stderr, "%d logs: %.0f MB/s, %.3f read back, %.2f s/GB, %d MiB\n",
				logs, c.rate, c.readBack, c.seconds, c.peakBytes>>20)
			rates = append(rates, c.rate)
			reads = append(reads, c.readBack)
			seconds = append(seconds, c.seconds)
			peak = max(peak, c.peakBytes)
		}
		of := fmt.Sprintf(", %d logs", logs)
		rows.AtMost("bytes read back per byte appended"+of, stats.Ratio{Ratio: stats.Median(reads)}, 0.1, 0.001)
		rows.Printed("CPU seconds of a node per GB"+of, stats.Median(seconds))
		rows.Printed("peak memory of a node, MiB"+of, float64(peak>>20))
		rows.Printed("MB/s"+of, stats.Median(rates))
	}
	fmt.Printf("%s\n\n%s", load.Here(cfg.Dir), rows.Table())
	return rows.Missed()
}

func measureCost(ctx context.Context, cfg cluster.Config, storeDir string, p plan) (c nodeCost, err error) {
	store, err := os.MkdirTemp(storeDir, "btrlog-store-")
	if err != nil {
		return c, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(store)) }()
	cfg.Store = "file://" + store
	nodes, err := cluster.Start(cfg)
	if err != nil {
		return c, err
	}
	defer func() { err = errors.Join(err, nodes.Stop()) }()
	readBefore, err := deviceReads(nodes.Pids())
	if err != nil {
		return c, err
	}
	before := nodes.CPUTime()
	o, err := drive(ctx, nodes, p)
	if err != nil {
		return c, err
	}
	if o.Failed > 0 {
		return c, errors.New(o.FirstError)
	}
	if err := awaitArchive(ctx, nodes, p.Logs); err != nil {
		return c, err
	}
	read, err := deviceReads(nodes.Pids())
	if err != nil {
		return c, err
	}
	stored := float64(o.Appended) * float64(cfg.Nodes)
	c = nodeCost{rate: o.Rate, readBack: float64(read-readBefore) / stored,
		seconds: (nodes.CPUTime() - before).Seconds() / (stored / 1e9)}
	for _, pid := range nodes.Pids() {
		_, peak, err := load.Memory(pid)
		if err != nil {
			return c, err
		}
		c.peakBytes = max(c.peakBytes, peak)
	}
	return c, nil
}

// awaitArchive waits until each node has nothing left to archive but the open segments of the logs.
func awaitArchive(ctx context.Context, nodes *cluster.Cluster, logs int) error {
	var addresses []string
	for _, n := range nodes.Nodes {
		addresses = append(addresses, n.Address)
	}
	return wait.Poll(ctx, "the archive", func() (bool, error) {
		time.Sleep(250 * time.Millisecond) // reading the metrics costs the nodes CPU time
		m, err := nodes.Metrics(ctx, addresses...)
		return m["btrlog_node_flush_pending"].Max <= float64(logs), err
	})
}

// deviceReads returns how many bytes the processes have read from block devices.
func deviceReads(pids []int) (sum int64, err error) {
	for _, pid := range pids {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
		if err != nil {
			return 0, err
		}
		_, field, _ := strings.Cut(string(text), "read_bytes:")
		var n int64
		if _, err := fmt.Sscan(field, &n); err != nil {
			return 0, fmt.Errorf("read_bytes of process %d: %w", pid, err)
		}
		sum += n
	}
	return sum, nil
}
