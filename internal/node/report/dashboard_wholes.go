package report

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/base/parallel"
)

const (
	// wholeAge is how long the dashboard believes which whole a log is a part of.
	wholeAge = 5 * time.Minute
	// wholesAtOnce limits the concurrent reads for that, and wholesPatience a viewer's wait for
	// them.
	wholesAtOnce   = 8
	wholesPatience = 500 * time.Millisecond
)

// wholes remembers the wholes of the logs that the dashboard has shown.
type wholes struct {
	mu    sync.Mutex
	known map[string]knownWhole
}

type knownWhole struct {
	name  string // empty if the log is no part
	asked time.Time
}

// Wholes implements dashboard.Config.Wholes. The reads go on after its wait, so that a slow store
// delays only one view.
func (b *board) Wholes(ctx context.Context, logs []string) map[string]string {
	if due := b.wholes.due(logs); len(due) > 0 {
		done := make(chan struct{})
		go func() {
			defer close(done)
			b.findWholes(due)
		}()
		select {
		case <-done:
		case <-time.After(wholesPatience):
		case <-ctx.Done():
		}
	}

	b.wholes.mu.Lock()
	defer b.wholes.mu.Unlock()
	found := map[string]string{}
	for _, log := range logs {
		found[log] = b.wholes.known[log].name
	}
	return found
}

// due returns the logs to ask about, and notes that they were asked.
func (w *wholes) due(logs []string) (due []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.known == nil {
		w.known = map[string]knownWhole{}
	}
	maps.DeleteFunc(w.known, func(_ string, k knownWhole) bool { return time.Since(k.asked) > 2*wholeAge })
	for _, log := range logs {
		if k := w.known[log]; log != "" && time.Since(k.asked) > wholeAge {
			w.known[log] = knownWhole{name: k.name, asked: time.Now()}
			due = append(due, log)
		}
	}
	return due
}

func (b *board) findWholes(logs []string) {
	ctx, cancel := context.WithTimeout(b.ctx, searchTimeout)
	defer cancel()
	// A log whose record cannot be read is shown by itself.
	_ = parallel.Each(ctx, wholesAtOnce, parallel.Indexes(logs), func(ctx context.Context, i int) error {
		name := ""
		if log, err := b.rep.catalog.Load(ctx, logs[i]); err == nil {
			if whole, _ := b.rep.catalog.WholeOf(ctx, &log.Record); whole != nil && whole.ID != log.Record.ID {
				name = whole.Name
			}
		}
		b.wholes.mu.Lock()
		defer b.wholes.mu.Unlock()
		b.wholes.known[logs[i]] = knownWhole{name: name, asked: time.Now()}
		return nil
	})
}
