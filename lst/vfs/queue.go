package vfs

import (
	"io"
	"sync"
	"time"
)

// QueueDepth is the number of writes that a Queue can have in flight.
const QueueDepth = 8

// Queue performs writes while its owner does other work. They may finish in any order. One
// goroutine owns a Queue and makes all calls, Close included.
type Queue interface {
	// Start begins to write all of p to f. The slot is below QueueDepth and names the write. The
	// slot, f and p belong to the queue until Next has returned that slot.
	Start(slot int, f File, p []byte, off int64)
	// Next returns a finished write. The write is as durable as after File.WriteAt. If none has
	// finished, Next returns false, or waits if wait is set. A write must then be in flight.
	Next(wait bool) (Result, bool)
	// Close frees the queue. No write may be in flight.
	Close() error
}

// Result is the outcome of a write in a Queue.
type Result struct {
	Slot int
	Err  error
}

// WriteAwaiter is an FS on which a write can outlive the process that started it, and so its Lock.
type WriteAwaiter interface {
	// AwaitWrites waits until no such write to the file is in flight. It fails after the limit.
	AwaitWrites(name string, limit time.Duration) error
}

type queuedWrite struct {
	slot int
	f    File
	p    []byte
	off  int64
}

func (w *queuedWrite) perform() Result {
	n, err := w.f.WriteAt(w.p, w.off)
	if err == nil && n != len(w.p) {
		err = io.ErrShortWrite
	}
	return Result{w.slot, err}
}

// NewThreadQueue returns a Queue that calls File.WriteAt on goroutines of its own, so it works with
// every FS. They call wake each time Next has a new result.
func NewThreadQueue(wake func()) Queue {
	q := &threadQueue{writes: make(chan queuedWrite, QueueDepth), results: make(chan Result, QueueDepth)}
	for range QueueDepth {
		q.workers.Go(func() {
			for w := range q.writes {
				q.results <- w.perform()
				wake()
			}
		})
	}
	return q
}

type threadQueue struct {
	writes  chan queuedWrite
	results chan Result
	workers sync.WaitGroup
}

func (q *threadQueue) Start(slot int, f File, p []byte, off int64) {
	q.writes <- queuedWrite{slot, f, p, off}
}

func (q *threadQueue) Next(wait bool) (Result, bool) {
	if !wait && len(q.results) == 0 {
		return Result{}, false
	}
	return <-q.results, true
}

func (q *threadQueue) Close() error {
	close(q.writes)
	q.workers.Wait()
	return nil
}
