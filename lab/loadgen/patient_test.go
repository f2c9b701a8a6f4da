package loadgen

import (
	"context"
	"errors"
	"testing"
	"time"
)

// stalled refuses its first appends, and answers the others at once.
type stalled struct {
	prompt
	refusals int
}

func (s *stalled) Append(_ int, _ []byte, c Completion) error {
	if s.refusals > 0 {
		s.refusals--
		return ErrRefused
	}
	c.Done(nil)
	return nil
}

func TestAPatientRunCountsAStallInTheLatencies(t *testing.T) {
	const refusals = 50
	plan := Plan{Rate: 100, Logs: 1, Length: 2 * time.Second, Patient: true}
	p, err := Run(t.Context(), &stalled{refusals: refusals}, plan)
	if err != nil {
		t.Fatal(err)
	}
	// A signal may shorten a sleep.
	if least := Micros(refusals * manyWake / 2); p.Completed != p.Offered || p.Max < least {
		t.Errorf("the slowest append took %v µs, and the counts are %+v", p.Max, p.Counts)
	}
}

func TestAPatientRunEndsAlthoughAllIsRefused(t *testing.T) {
	plan := Plan{Rate: 10_000, Logs: 1, Length: 10 * time.Millisecond, Interval: 10 * time.Millisecond, Patient: true}
	p, err := Run(t.Context(), &stalled{refusals: 1 << 30}, plan)
	if err != nil || p.Refused != p.Offered || p.KeptUp() {
		t.Errorf("%+v, %v", p, err)
	}
}

func TestARunEndsWithItsContextBetweenRareAppends(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	plan := Plan{Rate: 1e-4, Logs: 1, Length: 1000 * time.Hour, Interval: 1000 * time.Hour}
	if _, err := Run(ctx, &stalled{}, plan); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the run ended with %v", err)
	}
}
