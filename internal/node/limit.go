package node

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

// A shard refuses to open more than protocol.MaxLogs logs, and a refusal at that point would reach
// the user as a timeout. So a node stops taking new logs earlier, and tells the clients by a marker
// in the metadata. The rest of the room is for the logs that the healer brings.

// DefaultMaxLogs is the default of Config.MaxLogs.
const DefaultMaxLogs = 250_000

// HighestMaxLogs bounds Config.MaxLogs.
const HighestMaxLogs = protocol.MaxLogs * 9 / 10

// countLogs publishes the shard's numbers of logs.
func (t *thread) countLogs() {
	known := t.core.Count()
	t.metrics.Logs.Store(int64(known))
	t.metrics.Held.Store(int64(known - t.core.Machine().CountLeft()))
}

// atLimit reports whether a shard that accepts new logs has as many as it may. The log's id chooses
// the shard, so one such shard is enough. A log that has moved away leaves its state (P17), which
// counts only towards protocol.MaxLogs.
func (n *Node) atLimit() bool {
	return slices.ContainsFunc(n.threads[:n.active], func(t *thread) bool {
		return t.metrics.Held.Load() >= int64(n.cfg.MaxLogs) || t.metrics.Logs.Load() >= HighestMaxLogs
	})
}

// keepLimitMarked keeps the node's marker true. It compares with the latest listing of the nodes,
// so it also mends a marker that a restore or a late request has changed.
func (n *Node) keepLimitMarked(ctx context.Context) {
	w := &n.watcher
	pause := n.cfg.PeerInterval
	for sleep(ctx, pause) == nil {
		pause = n.cfg.PeerInterval
		full := n.atLimit()
		w.mu.Lock()
		marked := w.self.AtLimit
		w.mu.Unlock()
		if full == marked || n.guard.problem() != nil {
			continue
		}
		request, cancel := n.storeContext(ctx, checkTimeout)
		err := n.catalog.MarkFull(request, n.cfg.ID, full)
		cancel()
		if err != nil {
			n.log.Repeat(slog.LevelWarn, "", "cannot tell the clients whether the node takes new logs", "error", err)
			pause = min(registryEvery*n.cfg.PeerInterval, time.Minute)
			continue
		}
		w.mu.Lock()
		w.self.AtLimit = full
		w.mu.Unlock()
		if full {
			n.log.Repeat(slog.LevelWarn, "", "a shard has reached --max-logs, so the node takes no new logs; add "+
				"nodes, or delete logs", "max_logs", n.cfg.MaxLogs)
		}
	}
}
