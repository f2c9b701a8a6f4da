package loadgen

import (
	"context"
	"iter"
	"math/rand/v2"
	"time"
)

func poissonGap(rng *rand.Rand, rate float64) time.Duration {
	return time.Duration(rng.ExpFloat64() / rate * 1e9)
}

// Offer is the open loop of all benchmarks. It calls send for each arrival when that is due, and
// never skips one, however late it is. All times count from began. The argument woke is when the
// loop last read the clock; it reads the clock only when it has caught up.
//
// Offer returns when the arrivals or ctx end, or when send fails.
func Offer(
	ctx context.Context, began time.Time, arrivals iter.Seq[time.Duration], sleep func(time.Duration),
	send func(due, woke time.Duration) error,
) error {
	woke := time.Since(began)
	for due := range arrivals {
		if woke < due {
			if woke = time.Since(began); woke < due {
				sleep(due - woke)
				woke = time.Since(began)
			}
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err := send(due, woke); err != nil {
			return err
		}
	}
	return nil
}
