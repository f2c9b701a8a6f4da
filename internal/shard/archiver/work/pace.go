package work

import (
	"context"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/shard/archiver"
)

// To archive a segment, a node reads, hashes and perhaps compresses it. At full speed, that would
// cause a burst of disk and CPU load that delays appends. So a worker spreads the reading over a
// fraction of the grace period. If n other jobs are waiting, a job spreads its reading over only
// 1/(n+1)² of that time. So however long the queue is, the pauses of all its jobs add up to less
// than twice the pauses of a single job.

const (
	// PaceShare is the recommended ratio of the grace period to Worker.Spread.
	PaceShare = 4
	// paceBytes is how many bytes of records are read between two pauses. Shorter ranges are not
	// paced.
	paceBytes = 256 << 10
)

// paced yields the records of src, with pauses. If ctx ends during a pause, it yields ctx's error.
func (w *Worker) paced(ctx context.Context, j archiver.Job, src archive.RecordSource) archive.RecordSource {
	seg, spread := j.Segment, w.Spread
	if j.Within != 0 {
		spread = min(spread, time.Duration(j.Within))
	}
	return func(yield func(archive.Record, error) bool) {
		began, since := w.Now(), 0
		records := float64(seg.Last-seg.First) + 1
		for r, err := range src {
			if err == nil && since >= paceBytes {
				since = 0
				crowd := float64(1 + w.Waiting())
				due := time.Duration(float64(spread) / (crowd * crowd) * float64(r.LSN-seg.First) / records)
				if early := due - time.Duration(w.Now()-began); early > 0 {
					if err := w.Sleep(ctx, early); err != nil {
						yield(archive.Record{}, err)
						return
					}
				}
			}
			since += len(r.Data)
			if !yield(r, err) {
				return
			}
		}
	}
}
