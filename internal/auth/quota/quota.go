// Package quota limits rates with token buckets.
//
// A bucket may go into debt. Whether a request is admitted depends only on the balance before the
// request. An admitted request then pays its whole cost. Even a request that costs more than the
// bucket holds can therefore pass, and the long-term rate is still exact. Every result includes the
// time until the debt is paid. A client that waits for that long is never refused.
//
// Times are monotonic durations from any origin.
package quota

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// burst limits the credit that an idle bucket can save up, expressed as time at the bucket's
	// rate.
	burst = 500 * time.Millisecond
	// overdraft is the debt up to which a Share still admits requests. It allows for the requests
	// that were in flight when their sender learned to wait.
	overdraft = 500 * time.Millisecond
	// chunksPerSecond sets how much a Share draws from its bucket at once: the rate divided by this
	// number.
	chunksPerSecond = 64
	// maxDebt keeps a huge request under a tiny rate from overflowing the clock.
	maxDebt = 24 * time.Hour
)

// Bucket limits one rate. The zero value has no limit. It is safe for concurrent use.
type Bucket struct {
	rate    atomic.Int64 // per second; zero means no limit
	refused atomic.Uint64

	mu sync.Mutex
	// paid is the time at which the balance is zero. It lies in the future during a debt.
	paid time.Duration
}

// SetRate sets the limit per second. Zero removes it. Changing the rate cancels any debt.
func (b *Bucket) SetRate(perSecond int64, now time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.rate.Swap(perSecond) != perSecond {
		b.paid = now - burst
	}
}

// Refused returns how many requests were refused.
func (b *Bucket) Refused() uint64 { return b.refused.Load() }

// Take admits a request unless the bucket is in debt. It returns zero if the request is admitted,
// and otherwise the time to wait. If the cost is not known yet, pass zero and call Charge later.
func (b *Bucket) Take(cost int64, now time.Duration) (wait time.Duration) {
	if paid, ok := b.draw(cost, 0, now); !ok {
		b.refused.Add(1)
		return paid - now
	}
	return 0
}

// Charge pays for work that was already admitted.
func (b *Bucket) Charge(cost int64, now time.Duration) { b.draw(cost, maxDebt, now) }

// draw pays the given cost unless the debt exceeds the limit. It returns the time at which the debt
// is paid.
func (b *Bucket) draw(cost int64, limit, now time.Duration) (paid time.Duration, ok bool) {
	rate := b.rate.Load()
	if rate == 0 {
		return 0, true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.paid = max(b.paid, now-burst); b.paid-now > limit {
		return b.paid, false
	}
	b.paid += time.Duration(min(float64(cost)/float64(rate)*float64(time.Second), float64(maxDebt)))
	return b.paid, true
}

// Share is one thread's part of a Bucket. It draws from the bucket in chunks, so most requests do
// not write to shared memory. The zero value is ready for use. It is not safe for concurrent use.
type Share struct {
	left int64
	rate int64         // at which left and paid were computed
	paid time.Duration // Bucket.paid after the last draw
}

// Ready reports whether a request of the given cost may pass, and reserves that cost. Call Spend to
// use the reservation. Ready and Spend are separate because a request may need several buckets: if
// one bucket refuses, the request pays nothing to the others.
func (s *Share) Ready(b *Bucket, cost int64, now time.Duration) bool {
	rate := b.rate.Load()
	if rate != s.rate {
		*s = Share{rate: rate}
	}
	if rate == 0 || s.left >= cost {
		return true
	}
	ok := s.paid-now <= overdraft // otherwise the bucket is known to refuse
	if ok {
		chunk := max(cost-s.left, rate/chunksPerSecond)
		if s.paid, ok = b.draw(chunk, overdraft, now); ok {
			s.left += chunk
		}
	}
	if !ok {
		b.refused.Add(1)
	}
	return ok
}

// Spend uses the reservation that Ready has made.
func (s *Share) Spend(cost int64) { s.left = max(0, s.left-cost) }

// Wait returns how long senders should pause. The result is zero unless the last draw from the
// bucket left the bucket in debt.
func (s *Share) Wait(b *Bucket, now time.Duration) time.Duration {
	if s.rate == 0 || s.rate != b.rate.Load() {
		return 0
	}
	return max(0, s.paid-now)
}
