package archivecmd

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/inorder"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/cli"
)

// These limits say how many logs the archive commands work on at once. Reading holds a whole object
// per log in memory, so those limits are lower.
const (
	parallelListings = 64
	parallelGC       = 16 // reads only the other copies of duplicates
	parallelReads    = 4
)

// eachLog calls do for the named logs, or for all logs if names is empty. Up to limit calls run at
// once. It passes each result to show, one at a time and in order. If a log fails, show gets the
// error in l.err and the other logs continue.
func eachLog[T any](
	ctx context.Context, c *cli.Connection, client *btrlog.Client, names []string, limit int,
	do func(context.Context, *btrlog.LogInfo) (T, error), show func(l *namedLog, result T) error,
) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	work, stop := archiveWork(ctx, c)
	defer stop()
	logs := func(yield func(*namedLog, error) bool) {
		resume := timelimit.Pause(work) // requests for metadata have their own timeouts
		defer func() { resume() }()
		for l, err := range logsNamed(ctx, client, names) {
			resume()
			more := yield(&l, err)
			if resume = timelimit.Pause(work); !more {
				return
			}
		}
	}
	for r := range inorder.Map(ctx, limit, logs, func(_ context.Context, l *namedLog) (result T, err error) {
		if l.err == nil {
			if result, err = do(work, &l.info); err != nil {
				l.err = fmt.Errorf("log %s: %w", l.info.Name, whyEnded(work, err))
			}
		}
		return result, nil
	}) {
		if ctx.Err() != nil {
			return cli.ErrInterrupted
		}
		err := r.Err
		if err == nil {
			resume := timelimit.Pause(work) // the reader of the output may be slow
			err = show(r.In, r.Out)
			resume()
		}
		if err != nil {
			cancel() // leaving the loop waits for the calls in flight
			return err
		}
	}
	return nil
}

// namedLog is a requested log. If err is set, only the log's name is known.
type namedLog struct {
	info btrlog.LogInfo
	err  error
}

// logsNamed iterates over the named logs, or over all logs if names is empty. A log with unreadable
// metadata carries its own error and does not stop the iteration.
func logsNamed(ctx context.Context, client *btrlog.Client, names []string) iter.Seq2[namedLog, error] {
	return func(yield func(namedLog, error) bool) {
		if len(names) == 0 {
			for info, err := range client.Logs(ctx, "") {
				if err != nil && !cli.DamagedMetadata(err) {
					yield(namedLog{}, err)
					return
				}
				var e *btrlog.Error
				if errors.As(err, &e) {
					info.Name = e.Log
				}
				if !yield(namedLog{info, err}, nil) {
					return
				}
			}
			return
		}
		var logs []namedLog // check all names before anything is printed
		for _, name := range names {
			info, err := client.Info(ctx, name)
			if ctx.Err() != nil || errors.Is(err, btrlog.ErrInvalid) { // ErrInvalid: no log can have this name
				yield(namedLog{}, err)
				return
			}
			info.Name = name
			logs = append(logs, namedLog{info, err})
		}
		for _, l := range logs {
			if !yield(l, nil) {
				return
			}
		}
	}
}
