package node

import (
	"context"
	"log/slog"
	"path/filepath"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/events"
)

// eventsName is the file in the data directory that keeps the node's events.
const eventsName = "events.jsonl"

// recorder keeps the node's events.
type recorder struct {
	journal   *events.Journal
	unsaved   chan struct{} // wakes keepEvents
	takeovers takeovers
	notices   notices
}

// noticesPerMinute is how many events of each kind a node logs at events.LevelNotice in a minute.
const noticesPerMinute = 10

// notices limits the rate of events in the node's default output.
type notices struct {
	mu    sync.Mutex
	kinds map[events.Kind]noticeCount
}

type noticeCount struct {
	began          time.Time // of the current minute
	shown, leftOut int
}

// admit reports whether an event may be shown. If so, it also returns how many events of the kind
// were left out before it.
func (l *notices) admit(kind events.Kind, now time.Time) (ok bool, leftOut int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := l.kinds[kind]
	if now.Sub(c.began) >= time.Minute {
		c.began, c.shown = now, 0
	}
	if ok = c.shown < noticesPerMinute; ok {
		c.shown, leftOut, c.leftOut = c.shown+1, c.leftOut, 0
	} else {
		c.leftOut++
	}
	l.kinds[kind] = c
	return ok, leftOut
}

// openEvents loads the events of earlier runs. A node serves even if it cannot read them.
func (n *Node) openEvents() {
	var err error
	n.recorder.unsaved = make(chan struct{}, 1)
	n.recorder.notices.kinds = make(map[events.Kind]noticeCount)
	if n.recorder.journal, err = events.Open(filepath.Join(n.dir.path, eventsName), string(n.cfg.ID)); err != nil {
		n.cfg.Logger.Warn("cannot read the node's earlier events", "error", err)
	}
}

// Record adds an event to the node's history and writes it as a log line. It does not wait for the
// disk. Any goroutine may call it, except a shard's thread, because the logger may block.
func (n *Node) Record(e events.Event) {
	e = n.recorder.journal.Add(e)
	level, attrs := e.Level(), e.Attrs()
	if level == events.LevelNotice {
		if ok, leftOut := n.recorder.notices.admit(e.Kind, time.Now()); !ok {
			level = slog.LevelInfo
		} else if leftOut > 0 {
			attrs = append(attrs, slog.Int("left_out", leftOut))
		}
	}
	n.cfg.Logger.LogAttrs(context.Background(), level, "event", attrs...)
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
