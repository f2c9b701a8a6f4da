// Package spool stands between a server and whoever reads its messages. That reader may stop, and a
// write to its full pipe would then block for ever, often while the server holds a lock.
package spool

import (
	"bytes"
	"io"
	"sync"
	"time"
)

const (
	// maxBytes bounds the messages that wait for the reader.
	maxBytes = 1 << 20
	// moment is how long Write waits for a reader that has kept up so far. A message is then
	// normally out when Write returns, so that a crash or a kill does not take it along.
	moment = 10 * time.Millisecond
)

// Writer passes each Write on as one message, in order. It drops the messages for which it has no
// room. It is safe for concurrent use, and has a goroutine only while messages wait.
type Writer struct {
	to     io.Writer
	notice func(dropped uint64) []byte

	mu          sync.Mutex
	queue       [][]byte
	bytes       int           // in the queue and in the write in progress
	drained     chan struct{} // nil while nothing waits
	dropped     uint64
	unannounced uint64 // dropped since the last notice
}

// New returns a Writer. The result of notice takes the place of messages that were dropped.
func New(to io.Writer, notice func(dropped uint64) []byte) *Writer {
	return &Writer{to: to, notice: notice}
}

// Write never fails, and waits for a few milliseconds at most.
func (w *Writer) Write(message []byte) (int, error) {
	if drained := w.add(message); drained != nil {
		await(drained, moment)
	}
	return len(message), nil
}

// add queues a message. If no other is ahead of it, the result is closed when it is out.
func (w *Writer) add(message []byte) <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.bytes > 0 && w.bytes+len(message) > maxBytes {
		w.dropped++
		w.unannounced++
		return nil
	}

	w.announceGap()
	w.push(bytes.Clone(message))
	if w.drained != nil {
		return nil
	}
	w.drained = make(chan struct{})
	go w.drain()
	return w.drained
}

func (w *Writer) push(message []byte) {
	w.queue = append(w.queue, message)
	w.bytes += len(message)
}

func (w *Writer) announceGap() {
	if w.unannounced > 0 {
		w.push(w.notice(w.unannounced))
		w.unannounced = 0
	}
}

func (w *Writer) drain() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for len(w.queue) > 0 {
		message := w.queue[0]
		w.queue[0] = nil
		w.queue = w.queue[1:]

		w.mu.Unlock()
		_, err := w.to.Write(message)
		w.mu.Lock()

		w.bytes -= len(message)
		if err != nil {
			w.dropped++ // a notice would fail too
		}
		if len(w.queue) == 0 {
			w.announceGap()
		}
	}
	close(w.drained)
	w.drained = nil
}

// Flush waits until all messages are out, but not for longer than the limit.
func (w *Writer) Flush(limit time.Duration) {
	w.mu.Lock()
	drained := w.drained
	w.mu.Unlock()
	if drained != nil {
		await(drained, limit)
	}
}

// Dropped returns the number of messages that have not reached the reader, and never will.
func (w *Writer) Dropped() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.dropped
}

// Unwrap returns the writer that New was given.
func (w *Writer) Unwrap() io.Writer { return w.to }

func await(done <-chan struct{}, limit time.Duration) {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
	}
}
