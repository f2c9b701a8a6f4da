package mirror

import (
	"context"
	"log/slog"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// pollEvery is how often each node of the source is asked which logs were used.
	pollEvery = 100 * time.Millisecond
	// pollTimeout limits one such request.
	pollTimeout = 2 * time.Second
	// longestOutagePause is the longest wait between two attempts during an outage.
	longestOutagePause = 2 * time.Second
)

// watchNodes keeps one poller running for each node of the source that is not retired.
func (l *leader) watchNodes(ctx context.Context) {
	pollers := map[string]context.CancelFunc{}
	for ctx.Err() == nil {
		pause := l.cfg.ScanEvery
		nodes, err := l.link.from.client.Nodes(ctx)
		if err != nil {
			l.warn(ctx, "nodes", "cannot list the source's nodes", err)
			pause = min(pause, longestOutagePause)
		}
		for _, node := range nodes {
			stop, running := pollers[node.Name]
			switch retired := node.State == string(meta.Retired); {
			case retired && running:
				stop()
			case !retired && !running:
				polling, stop := context.WithCancel(ctx)
				pollers[node.Name] = stop
				l.tasks.Go(func() { l.keepPolling(polling, node.Name) })
			}
		}
		_ = retry.Sleep(ctx, pause) // the loop checks ctx
	}
}

// keepPolling asks one node until polling ends.
func (l *leader) keepPolling(polling context.Context, node string) {
	pauses := retry.Backoff{First: pollEvery, Longest: longestOutagePause}
	for cursor := ""; polling.Err() == nil; {
		// A reply vouches only for the time before its request was sent.
		sent := time.Now()
		brief, cancel := context.WithTimeout(polling, pollTimeout)
		activity, err := l.link.from.client.Activity(brief, node, cursor)
		cancel()

		if err == nil {
			cursor = activity.Cursor
			pauses.Reset()
			l.table.noteActivity(protocol.NodeID(node), sent, activity, l.reach)
		} else {
			l.warn(polling, "node "+node, "a node of the source does not answer", err, "node", node)
		}
		_ = retry.Sleep(polling, pauses.Next()-time.Since(sent)) // the loop checks polling
	}
}

// warn logs a failure that is about to be retried, but not each time.
func (l *leader) warn(ctx context.Context, topic, message string, err error, args ...any) {
	if ctx.Err() == nil {
		l.log.Repeat(slog.LevelWarn, topic, message, append(args, "error", err)...)
	}
}
