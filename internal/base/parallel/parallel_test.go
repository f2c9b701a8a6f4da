package parallel

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestASlowInputTakesOnlyOnePlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		seconds := []time.Duration{3, 1, 1, 1, 1, 1}
		began := time.Now()
		err := Each(t.Context(), 2, Indexes(seconds), func(_ context.Context, i int) error {
			<-time.After(seconds[i] * time.Second)
			return nil
		})
		if took := time.Since(began); err != nil || took != 4*time.Second {
			t.Errorf("eight seconds of work in two places took %v: %v", took, err)
		}
	})
}

func TestTheFirstErrorEndsTheRest(t *testing.T) {
	failure := errors.New("refused")
	var calls atomic.Int32
	work := func(ctx context.Context, i int) error {
		calls.Add(1)
		if i == 2 {
			return failure
		}
		<-ctx.Done()
		return ctx.Err()
	}

	err := Each(t.Context(), 3, Indexes(make([]int, 100)), work)
	if !errors.Is(err, failure) || calls.Swap(0) != 3 {
		t.Errorf("after a failed call: %v", err)
	}

	broken := func(yield func(int, error) bool) { _ = yield(0, nil) && yield(1, failure) }
	err = Each(t.Context(), 3, broken, work)
	if !errors.Is(err, failure) || calls.Load() != 1 {
		t.Errorf("after a failed input and %d calls: %v", calls.Load(), err)
	}
}
