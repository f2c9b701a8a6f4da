package report

import (
	"context"
	"log/slog"
	"path/filepath"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/events"
)

// EventsName is the file in the data directory that keeps the node's events.
const EventsName = "events.jsonl"

// recorder keeps the node's events.
type recorder struct {
	journal   *events.Journal
	unsaved   chan struct{} // wakes KeepEvents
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
func (rep *Reporter) openEvents() {
	var err error
	rep.recorder.unsaved = make(chan struct{}, 1)
	rep.recorder.notices.kinds = make(map[events.Kind]noticeCount)
	if rep.recorder.journal, err = events.Open(filepath.Join(rep.cfg.Dir, EventsName), string(rep.cfg.ID)); err != nil {
		rep.cfg.Logger.Warn("cannot read the node's earlier events", "error", err)
	}
}

// Record adds an event to the node's history and writes it as a log line. It does not wait for the
// disk. Any goroutine may call it, except a shard's thread, because the logger may block.
func (rep *Reporter) Record(e events.Event) {
	e = rep.recorder.journal.Add(e)
	level, attrs := e.Level(), e.Attrs()
	if level == events.LevelNotice {
		if ok, leftOut := rep.recorder.notices.admit(e.Kind, time.Now()); !ok {
			level = slog.LevelInfo
		} else if leftOut > 0 {
			attrs = append(attrs, slog.Int("left_out", leftOut))
		}
	}
	rep.cfg.Logger.LogAttrs(context.Background(), level, "event", attrs...)
	select {
	case rep.recorder.unsaved <- struct{}{}:
	default:
	}
}

// KeepEvents saves new events until ctx ends.
func (rep *Reporter) KeepEvents(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-rep.recorder.unsaved:
			rep.SaveEvents()
		}
	}
}

// SaveEvents writes the events to the data directory, and logs a failure.
func (rep *Reporter) SaveEvents() {
	if err := rep.recorder.journal.Save(); err != nil {
		rep.cfg.Sparse.Repeat(slog.LevelWarn, "", "cannot save the node's events; a restart would lose the latest",
			"error", err)
	}
}

// EventsAfter returns the node's events whose Seq is above seq.
func (rep *Reporter) EventsAfter(seq uint64) []events.Event { return rep.recorder.journal.After(seq) }
