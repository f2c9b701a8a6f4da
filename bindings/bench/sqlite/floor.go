package main

import (
	"context"
	"errors"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

// commitBytes is about what the extension logs for the benchmark's row.
const commitBytes = 350

// measureFloor compares the extension's commits with lone appends by the Go client, which no
// adapter can beat.
func measureFloor(s *site, rows *stats.Rows) error {
	var commits, appends []float64
	for range *blocks {
		b, err := runBlock(s, extension, shortestRun)
		if err != nil {
			return err
		}
		rate, err := appendAlone(s)
		if err != nil {
			return err
		}
		commits = append(commits, b.rate)
		appends = append(appends, rate)
	}
	rows.AtMost("commits a second", spread(commits), 0, 0)
	rows.AtMost("lone appends a second", spread(appends), 0, 0)
	rows.AtLeast("commits over lone appends", stats.Compare(commits, appends), 0.85, 0.95)
	return nil
}

// appendAlone returns the rate of a writer that waits for each record.
func appendAlone(s *site) (rate float64, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	client, err := btrlog.Connect(ctx, btrlog.Config{Nodes: s.nodes.Addresses()})
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	log := s.newName("appends")
	if _, err := client.Create(ctx, log, btrlog.LogOptions{}); err != nil {
		return 0, err
	}
	w, err := client.OpenWriter(ctx, log, btrlog.WriterOptions{})
	if err != nil {
		return 0, err
	}

	record := make([]byte, commitBytes)
	counted := 0
	for began := time.Now(); time.Since(began) < warmUp+shortestRun; {
		lsn, err := w.Append(ctx, record)
		if err == nil {
			err = w.Sync(ctx, lsn)
		}
		if err != nil {
			return 0, err
		}
		if time.Since(began) > warmUp {
			counted++
		}
	}
	return float64(counted) / shortestRun.Seconds(), w.Close(ctx)
}
