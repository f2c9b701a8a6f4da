package loadgen

import (
	"context"
	"errors"
	"iter"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func arrivalsAt(milliseconds ...time.Duration) iter.Seq[time.Duration] {
	for i := range milliseconds {
		milliseconds[i] *= time.Millisecond
	}
	return slices.Values(milliseconds)
}

// A stall must show in the latency of the arrivals behind it, so none may be dropped or postponed.
func TestOfferKeepsItsScheduleThroughAStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var dues, sent []int64
		began := time.Now()
		sleep := func(d time.Duration) { <-time.After(d) }
		err := Offer(t.Context(), began, arrivalsAt(0, 10, 20, 30, 40, 50), sleep, func(due, _ time.Duration) error {
			dues = append(dues, due.Milliseconds())
			sent = append(sent, time.Since(began).Milliseconds())
			if len(dues) == 2 {
				<-time.After(25 * time.Millisecond)
			}
			return nil
		})
		if err != nil || !slices.Equal(dues, []int64{0, 10, 20, 30, 40, 50}) ||
			!slices.Equal(sent, []int64{0, 10, 35, 35, 40, 50}) {
			t.Errorf("due at %v ms, sent at %v ms, %v", dues, sent, err)
		}
	})
}

func TestOfferEndsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	sent := 0
	err := Offer(ctx, time.Now(), arrivalsAt(0, 1, 2, 3, 4), func(time.Duration) {}, func(_, _ time.Duration) error {
		sent++
		if sent == 3 {
			cancel()
		}
		return nil
	})
	if sent != 3 || !errors.Is(err, context.Canceled) {
		t.Errorf("%d were sent, %v", sent, err)
	}
}
