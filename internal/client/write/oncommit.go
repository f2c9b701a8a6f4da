package btrlog

// callbacks holds the functions registered with OnCommit. One goroutine calls them all.
type callbacks struct {
	fns   []*callback
	wake  chan struct{} // nil until the first OnCommit
	ended chan struct{}
}

type callback struct {
	f        func(LSN)
	reported LSN // the last argument of f; used only by runCallbacks
}

func (cb *callbacks) notify() {
	if cb.wake != nil {
		select {
		case cb.wake <- struct{}{}:
		default:
		}
	}
}

// OnCommit registers f to be called with the highest committed LSN whenever that LSN advances. If
// records are already committed, f is also called soon after registration. A writer can have
// several callbacks, and they stay registered for its lifetime. A nil f is ignored.
//
// Each call to f passes a higher LSN than the call before, and may cover many records. The last
// call to f happens before [Writer.Close] returns, unless Close times out.
//
// All callbacks of a writer run on one goroutine that holds no lock, so a slow f delays only other
// callbacks. f may call any method except [Writer.Close] and [Client.Close].
func (w *Writer) OnCommit(f func(LSN)) {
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
	w.client.transport.BeginWait()
	defer w.client.transport.EndWait()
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
