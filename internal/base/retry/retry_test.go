package retry_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
)

func ExampleBackoff() {
	pauses := retry.Backoff{First: time.Second, Longest: 5 * time.Second}
	for range 5 {
		fmt.Println(pauses.Next())
	}
	pauses.Reset()
	fmt.Println(pauses.Next())
	// Output:
	// 1s
	// 2s
	// 4s
	// 5s
	// 5s
	// 1s
}

func TestBackoffKeepsItsBounds(t *testing.T) {
	pauses := retry.Backoff{First: time.Second, Longest: math.MaxInt64}
	var previous time.Duration
	for range 100 {
		pause := pauses.Next()
		if pause < previous {
			t.Fatalf("a pause of %v follows one of %v; want no shorter one", pause, previous)
		}
		previous = pause
	}
	pauses.Longest = time.Millisecond
	if got := pauses.Next(); got != time.Millisecond {
		t.Errorf("after Longest was lowered to 1ms, the pause is %v", got)
	}
	pauses.First = time.Minute
	pauses.Longest = time.Hour
	if got := pauses.Next(); got != time.Minute {
		t.Errorf("after First was raised to 1m, the pause is %v", got)
	}
}

func TestSleepEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cause := errors.New("the caller gave up")
		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Minute, cause)
		defer cancel()
		began := time.Now()
		check := func(d time.Duration, want error, wantElapsed time.Duration) {
			t.Helper()
			err := retry.Sleep(ctx, d)
			if elapsed := time.Since(began); !errors.Is(err, want) || elapsed != wantElapsed {
				t.Fatalf("Sleep(%v) returned %v at %v; want %v at %v", d, err, elapsed, want, wantElapsed)
			}
		}
		check(time.Second, nil, time.Second)
		check(time.Hour, cause, time.Minute)
		// The timer and the context are both ready, and a select picks either.
		for range 100 {
			check(0, cause, time.Minute)
		}
	})
}
