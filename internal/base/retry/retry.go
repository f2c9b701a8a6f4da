// Package retry paces a loop that tries something again. [Backoff] computes pauses that grow, and
// [Sleep] waits unless a context ends. The caller keeps the loop, and decides which errors deserve
// another attempt. [Ended] and [HideCause] keep the cause of a caller's context out of its errors.
package retry

import (
	"context"
	"time"
)

// Sleep waits for d, or until ctx ends. It returns nil if ctx has outlasted the wait, and
// [context.Cause] otherwise. A loop that sleeps therefore stops with its context even if d is zero.
func Sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	}
	return context.Cause(ctx)
}

// Backoff is a series of pauses, each twice as long as the one before. It reads no clock and adds
// no jitter. Callers that compete with each other should sleep for a random part of each pause.
//
// A Backoff is not safe for concurrent use. Its bounds may be changed between two calls.
type Backoff struct {
	// First is the first and shortest pause. It must be positive.
	First time.Duration
	// Longest is the pause at which the series stops growing. It prevails if it is below First.
	Longest time.Duration

	last time.Duration // 0 before the first pause
}

// Next returns the next pause of the series.
func (b *Backoff) Next() time.Duration {
	if b.last > b.Longest/2 {
		b.last = b.Longest // Doubling could overflow.
	} else {
		b.last = min(max(2*b.last, b.First), b.Longest)
	}
	return b.last
}

// Reset makes the series begin again with First. Call it after an attempt has succeeded.
func (b *Backoff) Reset() {
	b.last = 0
}
