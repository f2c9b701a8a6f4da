package bulk

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/floor"
	"github.com/btrlog/btrlog/lab/loadgen"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

// importBlock is long enough to include most of the archiving.
var importBlock = loadgen.Flood{Logs: 1, RecordBytes: 128 << 10, Window: 32, Length: 3 * time.Second}

// importRows compares a log on disk with one plain file for each copy, which includes the archive.
func (b *bench) importRows(ctx context.Context) (err error) {
	c, err := cluster.Start(cluster.Config{Binary: b.binary, Dir: b.disk, Nodes: nodes})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Stop()) }()
	client, err := c.Client("all", "import", quorum, "disk")
	if err != nil {
		return err
	}
	defer client.Kill()
	files, err := floor.OpenFiles(c.Dir, nodes+1)
	if err != nil {
		return err
	}
	defer files.Close()

	var log, plain []float64
	for range 1 + b.blocks {
		records, err := client.Flood(importBlock)
		if err := errors.Join(err, rest(ctx, c)); err != nil {
			return err
		}
		bytes, err := files.Write(1<<20, importBlock.Length/4)
		if err != nil {
			return err
		}
		log = append(log, records*float64(importBlock.RecordBytes)/1e6)
		plain = append(plain, bytes/1e6)
	}

	rate := stats.Compare(log[1:], plain[1:]) // the first block warms up
	what := fmt.Sprintf("import of 128 KiB records: %.0f MB/s over %.0f of each of four files", rate.A, rate.B)
	b.rows.AtLeast(what, rate, 0.7, 0)
	return nil
}
