package node

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/base/sparselog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/node/report"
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

// limitMarker tells the clients whether the node takes new logs.
type limitMarker struct {
	cfg          *Config
	log          *sparselog.Logger
	shards       []*report.Meter // of those that accept new logs
	watcher      *watcher
	storeProblem func() error
	storeContext func(context.Context, time.Duration) (context.Context, context.CancelFunc)
}

// atLimit reports whether a shard that accepts new logs has as many as it may. The log's id chooses
// the shard, so one such shard is enough. A log that has moved away leaves its state (P17), which
// counts only towards protocol.MaxLogs.
func (m *limitMarker) atLimit() bool {
	return slices.ContainsFunc(m.shards, func(counts *report.Meter) bool {
		return counts.Held.Load() >= int64(m.cfg.MaxLogs) || counts.Logs.Load() >= HighestMaxLogs
	})
}

// run keeps the node's marker true. It compares with the latest listing of the nodes,
// so it also mends a marker that a restore or a late request has changed.
func (m *limitMarker) run(ctx context.Context, catalog *meta.Catalog) {
	w := m.watcher
	pause := m.cfg.PeerInterval
	for retry.Sleep(ctx, pause) == nil {
		pause = m.cfg.PeerInterval
		full := m.atLimit()
		w.mu.Lock()
		marked := w.self.AtLimit
		w.mu.Unlock()
		if full == marked || m.storeProblem() != nil {
			continue
		}
		request, cancel := m.storeContext(ctx, checkTimeout)
		err := catalog.MarkFull(request, m.cfg.ID, full)
		cancel()
		if err != nil {
			m.log.Repeat(slog.LevelWarn, "", "cannot tell the clients whether the node takes new logs", "error", err)
			pause = min(registryEvery*m.cfg.PeerInterval, time.Minute)
			continue
		}
		w.mu.Lock()
		w.self.AtLimit = full
		w.mu.Unlock()
		if full {
			m.log.Repeat(slog.LevelWarn, "", "a shard has reached --max-logs, so the node takes no new logs; add "+
				"nodes, or delete logs", "max_logs", m.cfg.MaxLogs)
		}
	}
}
