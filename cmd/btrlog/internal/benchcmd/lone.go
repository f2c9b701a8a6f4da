package benchcmd

import (
	"context"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/client/write"
	"github.com/btrlog/btrlog/lab/loadgen"
)

const (
	// smallBytes is the default size of a record.
	smallBytes = 128
	// A record up to datagramBytes takes as long to send as a probe.
	datagramBytes = 1 << 10
	// The commits and what explains them take turns, so that both meet the same noise.
	turns = 10
	// A turn has mostProbes, unless they take more than half of its time.
	mostProbes = 20
)

// loneSamples has all that the part lone has timed.
type loneSamples struct {
	commits []time.Duration
	// small has commits of smallBytes, if the records are above datagramBytes.
	small []time.Duration
	trips []write.RoundTrips
}

func (o *options) measureLone(ctx context.Context, logs *scratchLogs, r *report) error {
	probed, probe := write.WithProbe(ctx)
	w, err := logs.open(probed, 0)
	if err != nil {
		return err
	}
	record := loadgen.RandomRecord(int(o.size))
	if _, err := commitFor(ctx, o.warmup(), w, record, nil); err != nil {
		return err
	}

	var s loneSamples
	turn := o.length / turns
	for range turns {
		s.trips = probeFor(ctx, turn/2, probe, s.trips)
		if len(record) > datagramBytes {
			if s.small, err = commitFor(ctx, turn/4, w, record[:smallBytes], s.small); err != nil {
				return err
			}
		}
		if s.commits, err = commitFor(ctx, turn, w, record, s.commits); err != nil {
			return err
		}
	}

	var total time.Duration
	for _, took := range s.commits {
		total += took
	}
	r.Lone = &loneCommit{
		Commits:   len(s.commits),
		Rate:      float64(len(s.commits)) / total.Seconds(),
		Quantiles: loadgen.QuantilesOf(s.commits),
		Split:     s.split(),
	}
	return nil
}

// commitFor commits one record after another, at least once, and adds their latencies to took.
func commitFor(
	ctx context.Context, length time.Duration, w *btrlog.Writer, record []byte, took []time.Duration,
) ([]time.Duration, error) {
	for end := time.Now().Add(length); ctx.Err() == nil; {
		began := time.Now()
		if err := loadgen.Commit(ctx, w, record); err != nil {
			return nil, err
		}
		took = append(took, time.Since(began))
		if !time.Now().Before(end) {
			return took, nil
		}
	}
	return nil, ctx.Err()
}

// probeFor adds round trips to trips. It drops the first, which may have to connect, or
// meet the last commit on a slow node.
func probeFor(ctx context.Context, limit time.Duration, p *write.Probe, trips []write.RoundTrips) []write.RoundTrips {
	p.Measure(ctx)
	end := time.Now().Add(limit)
	for range mostProbes {
		if trip, answered := p.Measure(ctx); answered {
			trips = append(trips, trip)
		}
		if !time.Now().Before(end) {
			break
		}
	}
	return trips
}
