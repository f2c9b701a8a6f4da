package heal

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
)

const (
	// never turns the replacement of dead nodes off, so only the verbs move logs.
	never = -time.Second
	// largestLog is the size of the first Zipf log in records. It stays below one segment.
	largestLog = 12 << 20 / recordBytes
	// mostImbalance is the target for the highest load of a node over the mean.
	mostImbalance = 1.2
)

// drain replaces all nodes under load. Each loses its disk as soon as its drain has returned.
func (b *bench) drain() error {
	const nodes = 3
	fmt.Printf("drain: %d nodes; %d logs of 1 MiB, half of them with a busy writer\n", nodes, b.drainLogs)
	s, err := b.startSite(nodes, never)
	if err != nil {
		return err
	}
	defer s.close()
	living := s.jobs("living", b.drainLogs/2, logRecords)
	writers, _, err1 := s.worker(create, living)
	doomed, orphaned, err2 := s.worker(create, s.jobs("orphan", b.drainLogs-len(living), logRecords))
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	doomed.Kill()
	if _, err := writers.do(keepBusy, living); err != nil {
		return err
	}
	for i := range nodes {
		if err := s.AddNode(); err != nil {
			return err
		}
		began := time.Now()
		if _, err := s.cli("drain", s.NodeName(i)); err != nil {
			return err
		}
		fmt.Printf("%s was drained in %v\n", s.NodeName(i), ms(time.Since(began)))
		// Stop it in order, or the next drain would first wait a minute for the lease.
		if err := errors.Join(s.StopNode(i), os.RemoveAll(s.DataDir(i))); err != nil {
			return err
		}
	}
	if err := s.awaitProtection(b.drainLogs); err != nil {
		return err
	}
	written, err := writers.do(halt, living)
	if err != nil {
		return err
	}
	b.requireUnharmed("busy writers", written)
	return s.verify(written, orphaned)
}

// rebalance doubles a cluster whose k-th log has 1/k of the first one's size.
func (b *bench) rebalance() error {
	fmt.Printf("rebalance: 3 nodes become 6; %d logs of Zipf sizes, the largest of %d MiB\n",
		b.zipf, largestLog*recordBytes>>20)
	s, err := b.startSite(3, never)
	if err != nil {
		return err
	}
	defer s.close()
	logs := s.jobs("zipf", b.zipf, 0)
	for k := range logs {
		logs[k].Records = btrlog.LSN(max(largestLog/(k+1), 1))
	}
	writers, filled, err := s.worker(create, logs)
	if err != nil {
		return err
	}
	if err := errors.Join(s.AddNode(), s.AddNode(), s.AddNode()); err != nil {
		return err
	}
	before, _, err := s.imbalance(filled)
	if err != nil {
		return err
	}
	began := time.Now()
	if _, err := s.cli("rebalance", "--yes"); err != nil {
		return err
	}
	took, after := time.Since(began), 0.0
	err = await("the nodes to drop the logs that have left", 250*time.Millisecond, func() (bool, error) {
		ratio, copies, err := s.imbalance(filled)
		after = ratio
		return copies == 3*len(logs), err
	})
	if err != nil {
		return err
	}
	fmt.Printf("highest load over the mean: %.2f before, %.2f after %v (target %.1f)\n",
		before, after, ms(took), mostImbalance)
	b.require(after <= mostImbalance, "the highest load is %.2f times the mean, above %.1f", after, mostImbalance)
	written, err := writers.do(appendOnce, logs)
	if err != nil {
		return err
	}
	b.requireUnharmed("writers afterwards", written)
	return s.verify(written)
}

// imbalance returns the highest load over the mean, and the number of logs' copies. It asks each
// node for its logs and weighs them by what was written, so it uses no figure of the planner.
func (s *site) imbalance(written tallies) (ratio float64, copies int, err error) {
	loads, total := make([]float64, len(s.Addresses())), 0.0
	for i := range loads {
		for path := node.StatusPath; path != ""; {
			var status node.Status
			if err := s.get(i, path, &status); err != nil {
				return 0, 0, err
			}
			for _, l := range status.Detail[0].Logs { // the nodes have one shard
				loads[i] += float64(written[l.Name].Acked)
				copies++
			}
			path = status.Detail[0].MoreLogs
		}
		total += loads[i]
	}
	return slices.Max(loads) * float64(len(loads)) / total, copies, nil
}
