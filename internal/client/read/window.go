package read

import (
	"context"
	"errors"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Nodes and the archive deliver records in ascending order, and nobody knows their sizes before.
// Whoever needs them in another order therefore fetches a window of LSNs into memory, and chooses
// the next window's length by the records of the last.

const (
	// windowBytes is the size at which windows stop growing. One that has twice as much is cut.
	windowBytes = 4 << 20
	// recordOverhead is what a record takes in memory besides its data.
	recordOverhead = 64
	// windowGrowth limits the waste if the next records are far larger, or are never read.
	windowGrowth = 4
)

var errOversized = errors.New("the window is full")

// window is a range of records in memory. Its other fields are valid once done is closed.
type window struct {
	extent
	done chan struct{}

	chunks    []chunk // consecutive records
	records   int
	bytes     int
	oversized bool  // only the first records are there
	gap       error // the highest range that is trimmed or lost; the records are those above it
	err       error
}

// rangeReader sends the records in [from, to] to a sink.
type rangeReader func(ctx context.Context, from, to protocol.LSN, out *sink) error

func newWindow(e extent) *window { return &window{extent: e, done: make(chan struct{})} }

// load fills the window. It takes the buffers for archived records from free.
func (w *window) load(ctx context.Context, read rangeReader, free chan *coldChunk) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	out := &sink{free: free, put: func(c chunk) bool {
		w.add(c)
		if w.oversized {
			cancel(errOversized)
		}
		return !w.oversized
	}}
	for from := w.from; from <= w.to; {
		err := read(ctx, from, w.to, out)
		missing, isGap := asGap(err)
		switch {
		case w.oversized:
			return
		case !isGap:
			w.err = err
			return
		}
		w.gap, w.chunks, w.records, w.bytes = err, nil, 0, 0
		from = max(from, missing.To) + 1
	}
}

func (w *window) add(c chunk) {
	if w.oversized {
		return
	}
	w.chunks = append(w.chunks, c)
	w.records += len(c.records)
	for i := range c.records {
		w.bytes += len(c.records[i].Data) + recordOverhead
	}
	w.oversized = w.bytes > 2*windowBytes && c.records[len(c.records)-1].LSN < w.to
}

// nextLength returns the number of records that the next window should have, for at most the given
// bytes, and at most growth times as many as w.
func (w *window) nextLength(bytes int, growth int64) protocol.LSN {
	if w.oversized {
		return protocol.LSN(max(1, w.records/2))
	}
	fitting := int64(bytes) * int64(w.records) / int64(max(1, w.bytes))
	return protocol.LSN(max(1, min(growth*int64(w.records), fitting)))
}

// asGap returns the details of an error that says that records are trimmed or lost.
func asGap(err error) (*failure.Error, bool) {
	var e *failure.Error
	if errors.As(err, &e) && (errors.Is(e.Kind, failure.ErrTrimmed) || errors.Is(e.Kind, failure.ErrDataLoss)) {
		return e, true
	}
	return nil, false
}
