// Package wait waits for conditions, in tests and in the programs that test or measure BtrLog.
//
// A condition is checked at once, and then less often as time passes, because many checks start a
// process or ask a server.
package wait

import (
	"context"
	"fmt"
	"time"
)

// Patience limits every wait that has no deadline of its own. It is what a hang costs, and far more
// than a busy machine needs.
const Patience = 3 * time.Minute

// T is the part of testing.TB that this package uses.
type T interface {
	Helper()
	Fatalf(format string, args ...any)
}

// Poll calls done until it returns true or an error, or until ctx ends. If ctx has no deadline,
// [Patience] applies. The text what completes "waiting for".
func Poll(ctx context.Context, what string, done func() (bool, error)) error {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, Patience)
		defer cancel()
	}
	for began := time.Now(); ; {
		if ok, err := done(); ok || err != nil {
			return err
		}
		waited := time.Since(began)
		select {
		case <-ctx.Done():
			return fmt.Errorf("waiting for %s: %w after %v", what, context.Cause(ctx), waited.Round(time.Millisecond))
		case <-time.After(min(2*time.Millisecond+waited/10, 100*time.Millisecond)):
		}
	}
}

// For ends the test unless done returns true within [Patience].
func For(t T, what string, done func() bool) {
	t.Helper()
	Within(t, Patience, what, done)
}

// Within is like [For], with another limit.
func Within(t T, limit time.Duration, what string, done func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	if err := Poll(ctx, what, func() (bool, error) { return done(), nil }); err != nil {
		t.Fatalf("%v", err)
	}
}

// Until ends the test unless check returns "" within the limit. Any other result says what is still
// missing, and the last one is reported.
func Until(t T, limit time.Duration, check func() (missing string)) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	var missing string
	if Poll(ctx, "", func() (bool, error) { missing = check(); return missing == "", nil }) != nil {
		t.Fatalf("after %v: %s", limit, missing)
	}
}
