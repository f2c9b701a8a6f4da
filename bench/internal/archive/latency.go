package archive

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/stats"
)

// latencyRow compares append latency with and without concurrent archiving, in alternating blocks.
// The control log has segments too large to fill. The load is an open loop, so latency runs from
// the scheduled time to the commit.
//
// With shapedTmpfs, the nodes and the store use tmpfs, and the store runs at low priority behind
// the shaped link. Otherwise they share one disk and the link is not shaped.
func (o *options) latencyRow(ctx context.Context, name, dir string, shapedTmpfs bool) (rows []row, err error) {
	dir = filepath.Join(dir, "latency-"+name)
	defer os.RemoveAll(dir) // when nobody uses it any more
	var p processes
	defer p.stop()
	b, err := o.backend(ctx, &p, name, filepath.Join(dir, "store"), shapedTmpfs)
	if err != nil {
		return nil, err
	}
	port := b.Node
	if shapedTmpfs {
		port = b.ShapedNode
	}
	nodes, err := o.nodes(&p, b.url(port), dir)
	if err != nil {
		return nil, err
	}
	c, err := btrlog.Connect(ctx, btrlog.Config{StoreURL: b.url(b.Client), Opener: "writer", Timeout: time.Minute})
	if err != nil {
		return nil, err
	}
	defer c.Close()
	const flushing, still = 0, 1
	// Segments have a quarter of the default size. Some are therefore archived in every block, and
	// the link is in use most of the time.
	const flushed, perFlushed = segmentBytes / 4, segmentBytes / 4 / (recordBytes + protocol.RecordOverhead)
	if n := int(o.rate * o.block.Seconds()); n < 3*perFlushed || n*(recordBytes+protocol.RecordOverhead) > 250<<20 {
		return nil, fmt.Errorf("-rate times -block is %d appends; between %d and %d are needed, "+
			"so that segments are archived in the one kind of block and none in the other", n, 3*perFlushed,
			250<<20/(recordBytes+protocol.RecordOverhead))
	}
	var p99, p50 [2][]float64
	var worst float64
	before, err := b.counts(ctx)
	if err != nil {
		return nil, err
	}
	for i := range 2 * (o.blocks + 1) {
		kind := i % 2
		log := fmt.Sprintf("block-%d", i)
		segment := int64(flushed)
		if kind == still {
			segment = 256 << 20
		}
		if _, err := c.Create(ctx, log, btrlog.LogOptions{SegmentBytes: segment, FlushAge: -1}); err != nil {
			return nil, err
		}
		w, err := c.OpenWriter(ctx, log, btrlog.WriterOptions{})
		if err != nil {
			return nil, err
		}
		lat, err := cluster.Steady(ctx, w, o.rate, o.block, recordBytes)
		if err != nil {
			return nil, err
		}
		full := btrlog.LSN(len(lat) / perFlushed * perFlushed)
		if err := w.Close(ctx); err != nil {
			return nil, err
		}
		if kind == flushing {
			if err := awaitArchived(ctx, nodes, log, full); err != nil {
				return nil, err
			}
		}
		if err := c.Delete(ctx, log); err != nil {
			return nil, err
		}
		if i < 2 {
			continue // the first of each are for warming up
		}
		slices.Sort(lat)
		p99[kind], p50[kind] = append(p99[kind], stats.AtSorted(lat, 0.99).Seconds()*1e6),
			append(p50[kind], stats.AtSorted(lat, 0.5).Seconds()*1e6)
		worst = max(worst, lat[len(lat)-1].Seconds()*1e3)
	}
	after, err := b.counts(ctx)
	if err != nil {
		return nil, err
	}
	ratio := stats.Median(p99[flushing]) / stats.Median(p99[still])
	detail := map[string]any{
		"p99_us_flushing":           stats.Median(p99[flushing]),
		"p99_us_still":              stats.Median(p99[still]),
		"p50_us_flushing":           stats.Median(p50[flushing]),
		"p50_us_still":              stats.Median(p50[still]),
		"p99_us_flushing_quartiles": quartiles(p99[flushing]),
		"p99_us_still_quartiles":    quartiles(p99[still]),
		"worst_ms":                  worst,
		"segments_archived":         after.since(before).sum("node PUT arch"),
		"appends_per_second":        o.rate,
		"blocks":                    o.blocks,
	}
	if shapedTmpfs {
		return []row{
			atMost("append p99 with archiving relative to none, tmpfs, shaped link", b.name, ratio, 1.25,
				"%.2f", detail),
		}, nil
	}
	return []row{
		printed("append p99 with archiving relative to none, nodes and store on one disk", b.name,
			fmt.Sprintf("%.2f", ratio), detail),
	}, nil
}

func quartiles(v []float64) [2]float64 { return [2]float64{stats.At(v, 0.25), stats.At(v, 0.75)} }
