package wait

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestPollEndsWithTheConditionItsErrorOrTheDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		calls := 0
		err := Poll(t.Context(), "three calls", func() (bool, error) { calls++; return calls == 3, nil })
		if err != nil || calls != 3 {
			t.Errorf("after %d calls, the error is %v", calls, err)
		}
		if err := Poll(t.Context(), "an error", func() (bool, error) { return false, io.EOF }); err != io.EOF {
			t.Errorf("the condition's error became %v", err)
		}
		long, cancel := context.WithTimeout(t.Context(), 3*Patience)
		defer cancel()
		began := time.Now()
		for i, ctx := range []context.Context{t.Context(), long} {
			err := Poll(ctx, "nothing", func() (bool, error) { return false, nil })
			if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "waiting for nothing") {
				t.Errorf("the error is %v", err)
			}
			if got, want := time.Since(began), time.Duration(1+2*i)*Patience; got != want {
				t.Errorf("wait %d ended after %v, want %v", i, got, want)
			}
		}
	})
}

type failures []string

func (*failures) Helper() {}

func (f *failures) Fatalf(format string, args ...any) { *f = append(*f, fmt.Sprintf(format, args...)) }

func TestAFailedWaitSaysWhatIsMissing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got failures
		For(&got, "what holds", func() bool { return true })
		Until(&got, time.Second, func() string { return "" })
		For(&got, "a quorum", func() bool { return false })
		Until(&got, time.Second, func() string { return "n2 is down" })
		if len(got) != 2 || !strings.Contains(got[0], "a quorum") || got[1] != "after 1s: n2 is down" {
			t.Errorf("the failures are %q", got)
		}
	})
}
