package mirror

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/retry"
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
				l.tasks.Go(func() { l.keepPolling(ctx, polling, node.Name) })
			}
		}
		_ = retry.Sleep(ctx, pause) // the loop checks ctx
	}
}

// keepPolling asks one node until polling ends. The work that it finds lasts until ctx ends.
func (l *leader) keepPolling(ctx, polling context.Context, node string) {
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
			l.noteActivity(ctx, protocol.NodeID(node), sent, activity)
		} else {
			l.warn(polling, "node "+node, "a node of the source does not answer", err, "node", node)
		}
		_ = retry.Sleep(polling, pauses.Next()-time.Since(sent)) // the loop checks polling
	}
}

func (l *leader) noteActivity(ctx context.Context, node protocol.NodeID, sent time.Time, activity btrlog.Activity) {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := &l.table

	// The logs come first, so that they keep the time that was covered without this report.
	for _, name := range activity.Logs {
		if !choice(l.cfg.Logs).has(name) {
			continue
		}
		e := t.entryOf(name)
		// A copy that another mirror writes is of interest only when it may have been promoted.
		_, opened := slices.BinarySearch(activity.Opened, name)
		if e.followed || e.summary.id == 0 || opened {
			w := t.touch(e)
			w.used = true
			if opened { // a command may have ended its problem
				w.opened = true
				signal(w.hurry)
			}
			l.start(ctx, e, w)
		}
	}

	now := time.Now()
	t.coverage.report(node, sent, now, activity.Complete)
	for _, blind := range t.coverage.advance(now) {
		// The logs are queued before the gap is passed over, so that they keep the time from before
		// it.
		for _, e := range t.logs {
			if e.nodes == blind {
				t.enqueue(e)
			}
		}
		blind.resume(now)
	}
	t.announce()
}

// warn logs a failure that is about to be retried, but not each time.
func (l *leader) warn(ctx context.Context, topic, message string, err error, args ...any) {
	if ctx.Err() == nil {
		l.log.Repeat(slog.LevelWarn, topic, message, append(args, "error", err)...)
	}
}
