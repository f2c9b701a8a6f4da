package loadgen

import (
	"context"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/parallel"
)

// RunOn is like Run, but uses writers as a bulk load would, without a completion for each record.
// They should have no callbacks, which tell a writer that somebody waits for every record.
func (f Flood) RunOn(ctx context.Context, writers []*btrlog.Writer) (perSecond float64, err error) {
	record := RandomRecord(f.RecordBytes)
	counts := make([]int, len(writers))
	began := time.Now()
	err = parallel.Each(ctx, len(writers), parallel.Indexes(writers), func(ctx context.Context, i int) (err error) {
		counts[i], err = flood(ctx, writers[i], record, f.Window/f.Logs, began.Add(f.Length))
		return err
	})

	total := 0
	for _, count := range counts {
		total += count
	}
	return float64(total) / time.Since(began).Seconds(), err
}

// flood appends until the given time with a limit on the records in flight, and waits for the last.
func flood(ctx context.Context, w *btrlog.Writer, record []byte, inFlight int, until time.Time) (count int, err error) {
	// Reading the clock would be a good part of a small append.
	lookEvery := 1
	if len(record) <= 8<<10 {
		lookEvery = 64
	}
	var last btrlog.LSN
	for ; count%lookEvery != 0 || time.Now().Before(until) && ctx.Err() == nil; count++ {
		if count >= inFlight {
			if err := w.Sync(ctx, last+1-btrlog.LSN(inFlight)); err != nil {
				return count, err
			}
		}
		if last, err = w.Append(ctx, record); err != nil {
			return count, err
		}
	}
	return count, w.Sync(ctx, last)
}
