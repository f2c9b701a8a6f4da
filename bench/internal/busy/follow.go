package busy

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/internal/testkit/stats"
)

const followPause = 5 * time.Millisecond // between the appends of the followed log

// followRows compares the time from Sync to a follower in another client with the time of the
// append itself. The neighbours commit one record after the other.
func followRows(ctx context.Context, cfg cluster.Config, length time.Duration, rows *stats.Rows) (err error) {
	nodes, err := cluster.Start(cfg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, nodes.Stop()) }()
	var clients [2]*btrlog.Client
	for i := range clients {
		if clients[i], err = btrlog.Connect(ctx, btrlog.Config{Nodes: nodes.Addresses()}); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, clients[i].Close()) }()
	}
	writers, err := plan{Logs: 17}.open(ctx, clients[:1])
	if err != nil {
		return err
	}
	r, err := clients[1].OpenReader(ctx, writers[0].Info().Log)
	if err != nil {
		return err
	}
	for _, neighbours := range [][]*btrlog.Writer{nil, writers[1:]} {
		var stop atomic.Bool
		var wg sync.WaitGroup
		errs := make([]error, len(neighbours))
		for i, w := range neighbours {
			wg.Go(func() {
				for errs[i] == nil && !stop.Load() {
					errs[i] = commit(ctx, w)
				}
			})
		}
		appends, delays, err := follow(ctx, writers[0], r, length)
		stop.Store(true)
		wg.Wait()
		if err := errors.Join(append(errs, err)...); err != nil {
			return err
		}
		for _, q := range []float64{0.5, 0.9} {
			delay, own := stats.At(delays, q), stats.At(appends, q)
			rows.AtMost(fmt.Sprintf("follower over append beside %d logs, p%.0f: %d over %d µs", len(neighbours), 100*q,
				delay.Microseconds(), own.Microseconds()), stats.Ratio{Ratio: float64(delay) / float64(own)}, 5, 2)
		}
	}
	return nil
}

var smallRecord = make([]byte, 128)

func commit(ctx context.Context, w *btrlog.Writer) error {
	lsn, err := w.Append(ctx, smallRecord)
	if err != nil {
		return err
	}
	return w.Sync(ctx, lsn)
}

func follow(ctx context.Context, w *btrlog.Writer, r *btrlog.Reader, length time.Duration) (
	appends, delays []time.Duration, err error,
) {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	arrived := make(chan time.Time, 1)
	from := w.Committed() + 1
	go func() {
		for _, err := range r.Follow(ctx, from) {
			if err != nil {
				stop(err)
				return
			}
			arrived <- time.Now()
		}
	}()
	for first := time.Now(); time.Since(first) < length; time.Sleep(followPause) {
		began := time.Now()
		if err := commit(ctx, w); err != nil {
			return nil, nil, err
		}
		synced := time.Now()
		select {
		case at := <-arrived:
			appends = append(appends, synced.Sub(began))
			delays = append(delays, at.Sub(synced))
		case <-ctx.Done():
			return nil, nil, context.Cause(ctx)
		}
	}
	return appends, delays, nil
}
