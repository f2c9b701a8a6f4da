package write

import (
	"github.com/btrlog/btrlog/internal/protocol"
)

// callbacks holds the functions registered with OnCommit. One goroutine calls them all.
type callbacks struct {
	fns   []*callback
	wake  chan struct{} // nil until the first OnCommit
	ended chan struct{}
}

type callback struct {
	f        func(protocol.LSN)
	reported protocol.LSN // the last argument of f; used only by runCallbacks
}

func (cb *callbacks) notify() {
	if cb.wake != nil {
		select {
		case cb.wake <- struct{}{}:
		default:
		}
	}
}

// OnCommit implements btrlog.Writer.OnCommit.
func (w *Writer) OnCommit(f func(protocol.LSN)) {
	if f == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.callbacks.fns = append(w.callbacks.fns, &callback{f: f})
	if w.callbacks.wake == nil {
		w.callbacks.wake = make(chan struct{}, 1)
		w.callbacks.ended = make(chan struct{})
		go w.runCallbacks()
	}
	w.callbacks.notify()
}

func (w *Writer) runCallbacks() {
	defer close(w.callbacks.ended)
	w.client.Transport.BeginWait()
	defer w.client.Transport.EndWait()
	for over := false; !over; {
		select {
		case <-w.callbacks.wake:
		case <-w.done:
			over = true
		}
		w.mu.Lock()
		fns := w.callbacks.fns
		w.mu.Unlock()
		for _, cb := range fns {
			if c := w.Committed(); c > cb.reported {
				cb.reported = c
				cb.f(c)
			}
		}
	}
}
