package retry_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
)

func TestAHiddenCauseKeepsOnlyItsText(t *testing.T) {
	type key struct{}
	stalled := fmt.Errorf("stalled: %w", context.DeadlineExceeded)
	for cause, want := range map[error]error{io.EOF: context.Canceled, stalled: context.DeadlineExceeded} {
		outer, cancel := context.WithCancelCause(context.WithValue(t.Context(), key{}, 7))
		hidden := retry.HideCause(outer)
		before, stop := context.WithTimeout(hidden, time.Hour)
		defer stop()
		if err := retry.Ended(before); err != nil {
			t.Fatalf("a context that goes on has ended with %v", err)
		}

		cancel(cause)
		if retry.Ended(before) == nil {
			t.Error("a derived context seems to go on after the cancellation")
		}
		after, stop := context.WithCancel(hidden)
		defer stop()
		for name, ctx := range map[string]context.Context{"itself": hidden, "derived before": before, "after": after} {
			err := retry.Sleep(ctx, time.Hour)
			if errors.Is(err, cause) || !errors.Is(err, want) || err.Error() != cause.Error() || ctx.Value(key{}) != 7 {
				t.Errorf("%s: the cause %q has become %#v, and the value %v", name, cause, err, ctx.Value(key{}))
			}
		}
	}
}
