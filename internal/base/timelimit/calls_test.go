package timelimit

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

func TestCallsAreRefusedWhileOneHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls Calls
		const limit = 10 * time.Second
		release := make(chan struct{})
		err := calls.Do(limit, func() error {
			<-release
			return nil
		})
		if !errors.Is(err, ErrHung) || calls.HungFor() != limit {
			t.Fatalf("got %v after a hang of %v, want ErrHung after %v", err, calls.HungFor(), limit)
		}

		ran := false
		second := func() error {
			ran = true
			return io.EOF
		}
		if err := calls.Do(limit, second); !errors.Is(err, ErrHung) || ran {
			t.Fatalf("a call beside the hung one returned %v and ran: %v; want it refused", err, ran)
		}

		close(release)
		synctest.Wait()
		if err := calls.Do(limit, second); err != io.EOF || calls.HungFor() != 0 {
			t.Fatalf("after the hang, got %v and a hang of %v; want the call's own error", err, calls.HungFor())
		}
	})
}
