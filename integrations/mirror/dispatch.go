package mirror

import (
	"context"
	"sync"
)

// dispatch starts the logs of the queue, a few at a time.
func (l *leader) dispatch(ctx context.Context) {
	turns := make(slots, logsAtOnce)
	for turns.take(ctx) == nil {
		for !l.startNext(ctx, turns.give) {
			select {
			case <-l.table.queued:
			case <-ctx.Done():
				return
			}
		}
	}
}

// startNext returns false if no log waits. Otherwise done is called after that log's check.
func (l *leader) startNext(ctx context.Context, done func()) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for t := &l.table; len(t.queue) > 0; {
		e := t.queue[0]
		t.queue = t.queue[1:]
		if w := t.busy[e]; w != nil && !w.started {
			l.spawn(ctx, &worker{leader: l, entry: e, work: w, checked: sync.OnceFunc(done)})
			return true
		}
	}
	l.table.queue = nil
	return false
}

// start gives a busy log its goroutine at once, if it has none. Callers hold mu.
func (l *leader) start(ctx context.Context, e *entry, w *work) {
	if !w.started {
		l.spawn(ctx, &worker{leader: l, entry: e, work: w, checked: func() {}})
	}
}

func (l *leader) spawn(ctx context.Context, t *worker) {
	if t.work.started {
		panic("mirror: a second goroutine would write to the same copy")
	}
	t.work.started = true
	l.tasks.Go(func() { t.run(ctx) })
}
