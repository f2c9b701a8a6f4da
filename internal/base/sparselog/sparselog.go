// Package sparselog rate-limits repeated log messages. It logs the first occurrence immediately.
// After that, it logs the message at most once per interval, with the number of suppressed
// occurrences.
package sparselog

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

const (
	// every is how long a message is suppressed after it was logged.
	every = 30 * time.Second
	// maxKeys bounds the messages tracked. At the limit the table is cleared, so each message may
	// appear one extra time.
	maxKeys = 1024
)

// Logger adds Repeat to a slog.Logger. All methods may be called concurrently.
type Logger struct {
	*slog.Logger
	now func() time.Time

	mu      sync.Mutex
	entries map[string]*entry
}

type entry struct {
	next       time.Time
	suppressed int
}

// New returns a Logger on top of l.
func New(l *slog.Logger) *Logger {
	return &Logger{Logger: l, now: time.Now, entries: make(map[string]*entry)}
}

// Repeat logs a message unless it was recently logged with the same key. The key identifies the
// subject, such as a node or a log.
func (l *Logger) Repeat(level slog.Level, key, message string, args ...any) {
	if !l.Enabled(context.Background(), level) {
		return
	}
	key = message + "\x00" + key
	l.mu.Lock()
	s := l.entries[key]
	if s == nil {
		if len(l.entries) >= maxKeys {
			clear(l.entries)
		}
		s = new(entry)
		l.entries[key] = s
	}
	now := l.now()
	if now.Before(s.next) {
		s.suppressed++
		l.mu.Unlock()
		return
	}
	suppressed := s.suppressed
	s.next, s.suppressed = now.Add(every), 0
	l.mu.Unlock()
	if suppressed > 0 {
		args = append(args, "left_out", suppressed)
	}
	l.Log(context.Background(), level, message, args...)
}
