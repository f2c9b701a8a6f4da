package release

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

const (
	floodBytes = 128
	// perSegment is the number of such records in a segment of the default size.
	perSegment = (16 << 20) / (floodBytes + protocol.RecordOverhead)
	// floodRecords fills whole segments, because a short one would wait for a pack.
	floodRecords = 64 * perSegment
	// hotRecords leaves its segment open, so only the nodes have these records.
	hotRecords = perSegment - 1
)

// flood is what one side has done with small records, on a cluster of its own. The rates are in
// millions of records a second.
type flood struct {
	committed, archived float64
	archivedScan        float64
	hotScan             float64
	peakMiB             float64 // of the largest node
}

// floodRows compares a flood of small records into one log on tmpfs, and the scans of that log.
func floodRows(sides [2]programs, rounds int, rows *stats.Rows) error {
	var floods [2][]flood
	for round := range rounds {
		for _, i := range []int{round % 2, 1 - round%2} {
			fmt.Fprintf(os.Stderr, "flood %d of %d\n", len(floods[0])+len(floods[1])+1, 2*rounds)
			f, err := sides[i].flood()
			if err != nil {
				return err
			}
			floods[i] = append(floods[i], f)
		}
	}

	rate := func(what string, of func(flood) float64, must, aim float64) {
		r := ratioOf(floods, of)
		rows.AtLeast(fmt.Sprintf("%s: %.2f over %.2f million a second", what, r.A, r.B), r, must, aim)
	}
	rate("128 bytes on tmpfs, until committed", func(f flood) float64 { return f.committed }, 1.7, 2.5)
	rate("the same until archived", func(f flood) float64 { return f.archived }, 1.7, 2.5)
	rate("a scan of the archive", func(f flood) float64 { return f.archivedScan }, 1, 2)
	rate("a scan of the nodes", func(f flood) float64 { return f.hotScan }, 1, 2)
	peak := ratioOf(floods, func(f flood) float64 { return f.peakMiB })
	rows.AtMost(fmt.Sprintf("a node's peak memory: %.0f over %.0f MiB", peak.A, peak.B), peak, 1.1, 0)
	return nil
}

func (p programs) flood() (f flood, err error) {
	nodes, err := cluster.Start(cluster.Config{Binary: p.node, Dir: "/dev/shm", Nodes: 3})
	if err != nil {
		return f, err
	}
	defer func() { err = errors.Join(err, nodes.Stop()) }()
	client, err := load.Start(exec.Command(p.client, nodes.Nodes[0].Address))
	if err != nil {
		return f, err
	}
	defer client.Stop()

	// rate skips its step after an error.
	rate := func(b block) float64 {
		var o outcome
		if err == nil {
			err = client.Ask(b, &o)
		}
		return o.rate() / 1e6
	}
	began := time.Now()
	f.committed = rate(block{Task: "append", Sizes: []int{floodBytes}, Records: floodRecords})
	rate(block{Task: "archive"})
	f.archived = floodRecords / time.Since(began).Seconds() / 1e6

	err = errors.Join(err, nodes.Rest(200*time.Millisecond, 20*time.Millisecond))
	f.archivedScan = rate(block{Task: "scan", Records: floodRecords, Length: time.Second})
	rate(block{Task: "append", Sizes: []int{floodBytes}, Records: hotRecords})
	f.hotScan = rate(block{Task: "scan", Records: hotRecords, Length: 2 * time.Second})

	for _, pid := range nodes.Pids() {
		_, peak, failure := load.Memory(pid)
		err = errors.Join(err, failure)
		f.peakMiB = max(f.peakMiB, float64(peak)/(1<<20))
	}
	return f, err
}
