package main

import (
	"context"
	"errors"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// commitBytes is about what the extension logs for the benchmark's row.
const commitBytes = 350

// appendAlone returns the rate of a writer that waits for each record.
func appendAlone(nodes *process.Group, log string) (rate float64, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	client, err := btrlog.Connect(ctx, btrlog.Config{Nodes: nodes.Addresses()})
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	if _, err := client.Create(ctx, log, btrlog.LogOptions{}); err != nil {
		return 0, err
	}
	w, err := client.OpenWriter(ctx, log, btrlog.WriterOptions{})
	if err != nil {
		return 0, err
	}

	record := make([]byte, commitBytes)
	counted := 0
	for began := time.Now(); time.Since(began) < warmUp+blockLength; {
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
	return float64(counted) / blockLength.Seconds(), w.Close(ctx)
}
