package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/internal/testkit/realdata"
)

// Flood implements load.Flooder. Like the peers in Java, it uses the client as a bulk load would,
// without a completion for each record.
func (t *Target) Flood(ctx context.Context, f load.Flood) (perSecond float64, err error) {
	// The other logs have callbacks, which tell a writer that somebody waits for every record.
	options := t.o
	options.Window = max(options.Window, f.Window/f.Logs)
	for i := len(t.flooded[options.Window]); i < f.Logs; i++ {
		w, err := t.openWriter(ctx, fmt.Sprintf("%sflood%d-%d", t.prefix, options.Window, i), options)
		if err != nil {
			return 0, err
		}
		t.flooded[options.Window] = append(t.flooded[options.Window], w)
	}
	record := make([]byte, f.RecordBytes)
	realdata.Fill(record, realdata.Random, 1)
	counts := make([]int, f.Logs)
	errs := make([]error, f.Logs)

	began := time.Now()
	var flooding sync.WaitGroup
	for i, w := range t.flooded[options.Window][:f.Logs] {
		flooding.Go(func() {
			counts[i], errs[i] = flood(ctx, w, record, f.Window/f.Logs, began.Add(f.Length))
		})
	}
	flooding.Wait()

	total := 0
	for _, count := range counts {
		total += count
	}
	return float64(total) / time.Since(began).Seconds(), errors.Join(errs...)
}

// flood appends until the given time with a limit on the records in flight, and waits for the last.
func flood(ctx context.Context, w *btrlog.Writer, record []byte, inFlight int, until time.Time) (count int, err error) {
	var last btrlog.LSN
	for ; count%64 != 0 || time.Now().Before(until); count++ {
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
