package write

import (
	"context"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/meta"
)

// A discard needs two opens in a row, and a displaced writer needs one to take its log back. A
// writer with heartbeats would thus win every time, until the discard ended it before its last
// check. So the writer gives way while the discard keeps changing the log's record. A discard that
// is refused or killed changes it no more.

const (
	// yieldReads is the number of requests to the store that a discard may need between two writes.
	yieldReads = 10
	leastYield = 250 * time.Millisecond
	// mostYield bounds the stall after a refusal. By default, own takes a log over after 5 s.
	mostYield = 2 * time.Second
)

// yielding belongs to the goroutine that mends.
type yielding struct {
	revision int64 // of the record to which the writer has last given way
}

// wait gives a discard time for its next write, and reports whether it has. The record must then be
// read again. Reading rec took the given time.
func (y *yielding) wait(ctx context.Context, rec *meta.LogRecord, took time.Duration) bool {
	if rec.Purpose() != meta.ForDiscard || rec.Revision == y.revision {
		return false
	}
	y.revision = rec.Revision
	return retry.Sleep(ctx, min(max(yieldReads*took, leastYield), mostYield)) == nil
}
