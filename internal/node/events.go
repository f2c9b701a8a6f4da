package node

import (
	"context"
	"log/slog"
	"path/filepath"

	"github.com/btrlog/btrlog/internal/events"
)

// eventsName is the file in the data directory that keeps the node's events.
const eventsName = "events.jsonl"

// recorder keeps the node's events.
type recorder struct {
	journal   *events.Journal
	unsaved   chan struct{} // wakes keepEvents
	takeovers takeovers
}

// openEvents loads the events of earlier runs. A node serves even if it cannot read them.
func (n *Node) openEvents() {
	var err error
	n.recorder.unsaved = make(chan struct{}, 1)
	if n.recorder.journal, err = events.Open(filepath.Join(n.dir.path, eventsName), string(n.cfg.ID)); err != nil {
		n.cfg.Logger.Warn("cannot read the node's earlier events", "error", err)
	}
}

// Record adds an event to the node's history and writes it as a log line. It does not wait for the
// disk. Any goroutine may call it, except a shard's thread, because the logger may block.
func (n *Node) Record(e events.Event) {
	e = n.recorder.journal.Add(e)
	n.cfg.Logger.LogAttrs(context.Background(), e.Level(), "event", e.Attrs()...)
	select {
	case n.recorder.unsaved <- struct{}{}:
	default:
	}
}

// keepEvents saves new events until ctx ends.
func (n *Node) keepEvents(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.recorder.unsaved:
			n.saveEvents()
		}
	}
}

func (n *Node) saveEvents() {
	if err := n.recorder.journal.Save(); err != nil {
		n.log.Repeat(slog.LevelWarn, "", "cannot save the node's events; a restart would lose the latest", "error", err)
	}
}
