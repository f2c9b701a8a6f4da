package timelimit

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestPatientEndsWorkThatPollsForEver(t *testing.T) {
	const limit = 10 * time.Second
	for request, want := range map[time.Duration]time.Duration{
		10 * time.Millisecond: limit,
		2 * time.Second:       maxRestarts*2*time.Second + limit,
		time.Minute:           limit,
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			ctx, stop := Patient(t.Context(), limit, func(_, _ time.Duration) {})
			defer stop()
			derived, cancel := context.WithCancel(ctx)
			defer cancel()
			for derived.Err() == nil {
				select {
				case <-time.After(request):
					Answered(derived, request)
					Answered(derived, request) // of a concurrent request
				case <-derived.Done():
				}
			}
			deadline, _ := ctx.Deadline()
			if time.Since(began) != want || deadline.Sub(began) != want || derived.Err() != context.DeadlineExceeded {
				t.Errorf("requests of %v: %v after %v, with the deadline at %v; want it to pass at %v",
					request, derived.Err(), time.Since(began), deadline.Sub(began), want)
			}
		})
	}
}
