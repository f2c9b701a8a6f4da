package node

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/archive/collect"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// No message tells a node that a log has moved to other nodes. The node finds out by reading the
// log's metadata, and then drops its copies (P17). Garbage collection makes that check in its
// rounds. A review makes it sooner: after a start, after the node was cut off, and on request.
//
// A node with many logs asks their other members first, which shows for most that they are where
// they were. It reads only the records of the rest.

const (
	// reviewPause separates two logs of a review. It limits a node to 100 logs per second.
	reviewPause = 10 * time.Millisecond
	// reviewRetry is the pause after the object store or a shard has failed to reply.
	reviewRetry = 5 * time.Second
	// maxReviewIDs bounds the logs that wait by id. Beyond that, the node reviews all its logs.
	maxReviewIDs = 1 << 16
	// A pass asks the other members after firstAsk logs, by when the node knows their addresses,
	// and again after every askEvery, because they may be starting too.
	firstAsk = 100
	askEvery = 1000
)

// reviewer holds the requests for reviews.
type reviewer struct {
	wake chan struct{}

	mu  sync.Mutex
	all bool
	ids []protocol.LogID
}

// ReviewLogs makes the node check whether the given logs have moved to other nodes, and drop its
// copies of those that have. Without arguments, the node checks all its logs. ReviewLogs returns at
// once and is safe for concurrent use. The node checks at most 100 logs per second, and begins with
// those that were named.
func (n *Node) ReviewLogs(ids ...protocol.LogID) {
	r := &n.reviewer
	r.mu.Lock()
	if len(ids) == 0 || len(r.ids)+len(ids) > maxReviewIDs {
		r.all = true
	} else {
		r.ids = append(r.ids, ids...)
	}
	r.mu.Unlock()
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// take removes the next request. It returns a log's id, or else whether all logs are to be
// reviewed. While a pass over all logs is in progress, the request for another pass stays.
func (r *reviewer) take(passing bool) (id protocol.LogID, all bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case len(r.ids) > 0:
		id, r.ids = r.ids[0], r.ids[1:]
	case !passing:
		all, r.all = r.all, false
	}
	return id, all
}

// reviewLoop carries out the reviews, one log at a time, until ctx ends.
func (n *Node) reviewLoop(ctx context.Context) {
	var pass []collect.Known // the rest of a pass over all logs
	untilAsk := 0
	for ctx.Err() == nil {
		switch id, all := n.reviewer.take(len(pass) > 0); {
		case id != 0:
			n.review(ctx, collect.Known{Shard: n.owner(id), ID: id})
		case all:
			pass = n.logsToReview(ctx)
			untilAsk = firstAsk
		case len(pass) > 0 && untilAsk == 0:
			pass = n.reporter.WithoutUnmoved(ctx, pass)
			untilAsk = askEvery
		case len(pass) > 0:
			n.review(ctx, pass[0])
			pass = pass[1:]
			untilAsk--
		default:
			pass = nil
			select {
			case <-ctx.Done():
			case <-n.reviewer.wake:
			}
		}
	}
}

// logsToReview lists the logs that the node holds. Those with the most unarchived bytes come first.
func (n *Node) logsToReview(ctx context.Context) []collect.Known {
	for {
		logs, complete := n.reporter.KnownLogs()
		// A stalled shard may never answer. Its logs get a review when its disk does.
		if complete || n.disks.stalls() != nil || retry.Sleep(ctx, reviewRetry) != nil {
			logs = slices.DeleteFunc(logs, func(l collect.Known) bool { return l.Left || l.Deleted })
			slices.SortStableFunc(logs, func(a, b collect.Known) int { return cmp.Compare(b.Unarchived, a.Unarchived) })
			return logs
		}
	}
}

// review reviews one log, and then pauses. It retries for as long as the store is unreachable.
func (n *Node) review(ctx context.Context, l collect.Known) {
	for {
		err := n.collector.Review(ctx, l)
		if err != nil && ctx.Err() == nil {
			n.log.Repeat(slog.LevelWarn, "", "cannot check whether a log has moved to other nodes",
				"log", l.ID.String(), "error", err)
		}
		if !errors.Is(err, meta.ErrUnavailable) {
			_ = retry.Sleep(ctx, reviewPause) // ends early if the node stops
			return
		}
		if retry.Sleep(ctx, reviewRetry) != nil {
			return
		}
	}
}

// leaveLog drops the copies of a log that has moved to other nodes, if the shard agrees.
func (t *thread) leaveLog(installed *protocol.Activate) {
	if !t.core.Leave(installed) {
		return
	}
	t.dropHeard(installed.Log)
	t.node.log.Repeat(slog.LevelInfo, "", "the log has moved to other nodes; its records here are dropped",
		"log", installed.Log.String(), "name", installed.Settings.Name, "epoch", uint64(installed.Epoch))
}

// wasCutOff reports whether another node has just come back, while at least half of the other nodes
// were down. The logs of this node may have been moved in the meantime. The return of a single node
// in a larger cluster does not count, or every restart would make all nodes read all metadata.
func wasCutOff(nodes []meta.NodeRecord, before, now *protocol.Living) bool {
	down, back := 0, false
	for i := range nodes {
		if was, _ := before.Down(nodes[i].Incarnation); was {
			is, _ := now.Down(nodes[i].Incarnation)
			down, back = down+1, back || !is
		}
	}
	return back && 2*down >= len(nodes)
}
