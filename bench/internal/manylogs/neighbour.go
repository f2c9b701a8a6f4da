package manylogs

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/internal/testkit/stats"
)

// neighbourResult measures quiet logs beside a firehose, which is a log that appends as fast as it
// can. In alternating blocks, the firehose is on the same shard or on another shard. The load on
// disk, CPUs and client is equal in both cases. Only the sharing of thread, store and socket
// differs.
type neighbourResult struct {
	Quiet       int     `json:"quiet_logs"`
	PerSecond   float64 `json:"appends_per_second_of_each"`
	RecordBytes int     `json:"firehose_record_bytes"`
	QuietBytes  int     `json:"quiet_record_bytes"`
	Blocks      int     `json:"blocks_of_each_kind"`
	Same        side    `json:"same_shard"`
	Other       side    `json:"other_shard"`
	Alone       side    `json:"no_firehose"` // for orientation: the disk is idle then
	// RatioP99 divides the quiet logs' p99 beside the firehose by their p99 in the control. It is
	// the median over all pairs of blocks.
	RatioP99 float64 `json:"ratio_p99"`
	// Spread holds the lower and upper quartiles of these ratios.
	Spread [2]float64 `json:"ratio_p99_quartiles"`
	Passed bool       `json:"passed"` // ratio at most 2
}

// side is one kind of block. Latencies run from the scheduled time of an append to its commit. They
// are medians over the blocks.
type side struct {
	P50ms        float64 `json:"p50_ms"`
	P99ms        float64 `json:"p99_ms"`
	Offered      int     `json:"offered"`
	Completed    int     `json:"completed"`
	FirehoseMBps float64 `json:"firehose_mb_per_s"`
	p50, p99, mb []float64
}

// add records the latencies of a block.
func (s *side) add(took []time.Duration) {
	s.p50, s.p99 = append(s.p50, stats.Median(took).Seconds()*1000), append(s.p99, stats.At(took, 0.99).Seconds()*1000)
}

func (o *options) neighbour(ctx context.Context) (any, error) {
	set(&o.shards, 2)
	set(&o.recordBytes, 4096)
	if o.perSecond == 0 {
		o.perSecond = 5
	}
	if o.block == 0 {
		o.block = time.Second
	}
	c, client, err := o.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer c.stop()
	defer client.Close()
	var quiet []*btrlog.Writer
	hoses := map[bool]*btrlog.Writer{} // on the shard of the quiet logs, or on another
	for i := 0; len(quiet) < o.quiet || len(hoses) < 2; i++ {
		name := fmt.Sprintf("log-%05d", i)
		if _, err := client.Create(ctx, name, btrlog.LogOptions{}); err != nil {
			return nil, err
		}
		w, err := client.OpenWriter(ctx, name, btrlog.WriterOptions{})
		if err != nil {
			return nil, err
		}
		shards, err := shardsOf(ctx, c.Nodes[0]) // ids are the same everywhere, so is the shard
		if err != nil {
			return nil, err
		}
		switch on0 := shards[name] == 0; {
		case hoses[on0] == nil:
			hoses[on0] = w
		case on0 && len(quiet) < o.quiet:
			quiet = append(quiet, w)
		default:
			if err := w.Close(ctx); err != nil {
				return nil, err
			}
		}
	}
	res := neighbourResult{Quiet: len(quiet), PerSecond: o.perSecond, RecordBytes: o.recordBytes,
		QuietBytes: o.quietBytes, Blocks: o.blocks}
	var ratios []float64
	if err := o.runBlock(ctx, quiet, hoses[true], new(side)); err != nil { // warms up
		return nil, err
	}
	for i := range o.blocks {
		for _, same := range []bool{i%2 == 0, i%2 != 0} {
			s := &res.Other
			if same {
				s = &res.Same
			}
			if err := o.runBlock(ctx, quiet, hoses[same], s); err != nil {
				return nil, err
			}
		}
		if i%4 == 0 {
			if err := o.runBlock(ctx, quiet, nil, &res.Alone); err != nil {
				return nil, err
			}
		}
		ratios = append(ratios, res.Same.p99[i]/res.Other.p99[i])
		fmt.Fprintf(os.Stderr, "block %d: p99 %.2f ms with the busy log, %.2f ms in the control\n",
			i+1, res.Same.p99[i], res.Other.p99[i])
	}
	for _, s := range []*side{&res.Same, &res.Other, &res.Alone} {
		s.P50ms, s.P99ms, s.FirehoseMBps = stats.At(s.p50, 0.5), stats.At(s.p99, 0.5), stats.At(s.mb, 0.5)
	}
	res.RatioP99, res.Spread = stats.At(ratios, 0.5), [2]float64{stats.At(ratios, 0.25), stats.At(ratios, 0.75)}
	res.Passed = res.RatioP99 <= 2
	return res, nil
}

// runBlock appends to the quiet logs at a fixed rate while the firehose keeps its window full.
func (o *options) runBlock(ctx context.Context, quiet []*btrlog.Writer, hose *btrlog.Writer, s *side) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stop := make(chan struct{})
	began := time.Now()
	var wg sync.WaitGroup
	sent := 0
	if hose != nil {
		wg.Go(func() {
			rec := make([]byte, o.recordBytes)
			for {
				select {
				case <-stop:
					return
				default:
				}
				if _, err := hose.Append(ctx, rec); err != nil {
					cancel(fmt.Errorf("firehose: %w", err))
					return
				}
				sent++
			}
		})
	}
	var mu sync.Mutex
	var latencies []time.Duration
	every := time.Duration(float64(time.Second) / o.perSecond)
	var quietDone sync.WaitGroup
	for i, w := range quiet {
		quietDone.Go(func() {
			rec := make([]byte, o.quietBytes)
			// Spread the appends over the interval, so that they do not arrive all at once.
			offset := every * time.Duration(i) / time.Duration(len(quiet))
			first, arrivals := began.Add(offset), load.Even(o.perSecond, o.block-offset)
			err := load.Offer(ctx, first, arrivals, load.Timers(0), func(due, _ time.Duration) error {
				lsn, err := w.Append(ctx, rec)
				if err == nil {
					err = w.Sync(ctx, lsn)
				}
				took := time.Since(first) - due
				mu.Lock()
				defer mu.Unlock()
				latencies = append(latencies, took)
				return err
			})
			if err != nil {
				cancel(fmt.Errorf("quiet log: %w", err))
			}
		})
	}
	quietDone.Wait()
	close(stop)
	wg.Wait()
	seconds := time.Since(began).Seconds()
	if err := context.Cause(ctx); err != nil {
		return err
	}
	if hose != nil {
		if err := hose.Sync(ctx, hose.Info().Next-1); err != nil {
			return err
		}
	}
	s.Offered += len(latencies)
	s.Completed += len(latencies)
	s.add(latencies)
	s.mb = append(s.mb, float64(sent)*float64(o.recordBytes)/1e6/seconds)
	return nil
}
