package timelimit

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// trickle reads so many bytes each second, for a minute or until ctx ends.
func trickle(ctx context.Context, bytesPerSecond int) {
	body := Metered(ctx, bytes.NewReader(make([]byte, 60*bytesPerSecond)))
	for range 60 {
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Second):
			_, _ = body.Read(make([]byte, bytesPerSecond))
		}
	}
}

func TestATransferRestartsEveryLimitAroundIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 10 * time.Second
		watched, stop := WithoutProgress(t.Context(), limit, "nothing")
		defer stop()
		patient, stop := Patient(watched, limit, func(_, _ time.Duration) {})
		defer stop()
		ctx, cancel := Transfer(patient, limit)
		defer cancel()
		trickle(ctx, 16<<10)
		if ctx.Err() != nil {
			t.Fatalf("a transfer that moves was cut off: %v", context.Cause(ctx))
		}

		began := time.Now()
		<-ctx.Done()
		if took := time.Since(began); took > limit {
			t.Errorf("the limit ended %v after the last bytes", took)
		}
	})
}

func TestAFewBytesRestartNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := Transfer(t.Context(), 10*time.Second)
		defer cancel()
		trickle(ctx, 100)
		if !errors.Is(ctx.Err(), context.DeadlineExceeded) {
			t.Errorf("the context has the error %v, want DeadlineExceeded", ctx.Err())
		}
	})
}

func TestAnAnswerPassesATransfersLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		patient, stop := Patient(t.Context(), 10*time.Second, func(_, _ time.Duration) {})
		defer stop()
		ctx, cancel := Transfer(patient, time.Hour)
		defer cancel()
		<-time.After(5 * time.Second)
		Answered(ctx, 5*time.Second)
		if deadline, _ := ctx.Deadline(); time.Until(deadline) != 10*time.Second {
			t.Errorf("%v are left, want the whole outer limit", time.Until(deadline))
		}
	})
}

func TestALoopThatRereadsAnObjectEnds(t *testing.T) {
	for took, limits := range map[time.Duration]time.Duration{longBody / 2: 1, 2 * longBody: maxStretch + 1} {
		synctest.Test(t, func(t *testing.T) {
			const limit = 10 * time.Second
			ctx, cancel := Transfer(t.Context(), limit)
			defer cancel()
			object := make([]byte, stepBytes)
			for began := time.Now(); ctx.Err() == nil; {
				if time.Since(began) > limits*limit {
					t.Fatalf("with reads of %v, the loop still runs after %v", took, time.Since(began))
				}
				body := Metered(ctx, bytes.NewReader(object))
				<-time.After(took)
				_, _ = body.Read(object)
			}
		})
	}
}
