package guest

import (
	"container/list"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
)

// line keeps the background appends of one writer, and its close, in the order of their submission.
type line struct {
	mu     sync.Mutex
	turns  list.List
	length atomic.Int64 // of turns; the hot path reads it without the lock
}

// turn is a place in a line. A nil turn never waits.
type turn struct {
	line  *line
	place *list.Element
	first chan struct{} // closed when no turn is ahead of this one
}

// join takes the last place. The caller must call leave in the end, even if await fails.
func (l *line) join() *turn {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := &turn{line: l, first: make(chan struct{})}
	t.place = l.turns.PushBack(t)
	if l.length.Add(1) == 1 {
		close(t.first)
	}
	return t
}

// await returns nil when all earlier turns have left.
func (t *turn) await(ctx context.Context) error {
	if t == nil {
		return nil
	}
	// A turn that is first proceeds even if ctx has ended, as it has with a timeout of 0.
	select {
	case <-t.first:
		return nil
	default:
	}
	select {
	case <-t.first:
		return nil
	case <-ctx.Done():
		return interrupted("append", fmt.Errorf("waiting behind earlier appends: %w", ctx.Err()))
	}
}

// leave gives the place up. Only the first turn wakes the next, because one that gives up early
// still has others ahead of it.
func (t *turn) leave() {
	if t == nil {
		return
	}
	t.line.mu.Lock()
	defer t.line.mu.Unlock()
	if next := t.place.Next(); next != nil && t.place.Prev() == nil {
		close(next.Value.(*turn).first)
	}
	t.line.turns.Remove(t.place)
	t.line.length.Add(-1)
}
