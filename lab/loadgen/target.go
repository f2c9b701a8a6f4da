// Package loadgen is the load generator of 'btrlog bench' and of the benchmarks. Run is an open
// loop: it sends appends on a schedule that does not depend on the replies, and measures latency
// from each append's scheduled time. Flood finds the highest rate.
//
// The service under test implements Target. Writers is the Target for BtrLog.
package loadgen

import (
	"context"
	"errors"
	"time"
)

// Completion receives the result of an append. Done is called once, from any goroutine, and must
// return quickly.
type Completion interface{ Done(err error) }

// Target is a client of the service under test.
type Target interface {
	// Open ensures that the given number of logs exist, numbered from 0. It may be called again
	// with a larger number.
	Open(ctx context.Context, logs int) error
	// Append starts appending a copy of record and does not wait. If it returns an error, the
	// append was not started and c is not called. Any error other than ErrRefused aborts the run.
	Append(log int, record []byte, c Completion) error
	// Closed makes the given number of appends to log 0 in a closed loop, and returns their
	// latencies. Each append waits for the previous one. It uses the service's fastest API for a
	// single caller.
	Closed(ctx context.Context, count int, record []byte) ([]time.Duration, error)
}

// Verifier is a Target that can check what the service has stored.
type Verifier interface {
	// ReadBack reads all records that this target has appended, and returns their number. It fails
	// if they differ from what was sent. No append may be in flight.
	ReadBack(ctx context.Context) (records int64, err error)
}

// ErrRefused means that an append would block because a window or queue is full, or a quota is
// used up.
var ErrRefused = errors.New("refused: too many appends are in flight")

// ClosedLoop implements Target.Closed for a client whose append call blocks until the record is
// durable.
func ClosedLoop(count int, appendOne func() error) ([]time.Duration, error) {
	took := make([]time.Duration, 0, count)
	for range count {
		begin := time.Now()
		if err := appendOne(); err != nil {
			return nil, err
		}
		took = append(took, time.Since(begin))
	}
	return took, nil
}
