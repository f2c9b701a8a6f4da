package loadgen

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"
)

// flooded refuses every other append, and fails the hundredth that it accepts.
type flooded struct {
	Target
	calls, accepted, inFlight atomic.Int64
	window                    int64
}

var errHundredth = errors.New("the hundredth append")

func (f *flooded) Open(context.Context, int) error { return nil }

func (f *flooded) Append(_ int, _ []byte, c Completion) error {
	if f.calls.Add(1)%2 == 0 {
		return ErrRefused
	}
	if f.inFlight.Add(1) > f.window {
		return errors.New("the window was exceeded")
	}
	var result error
	if f.accepted.Add(1) == 100 {
		result = errHundredth
	}
	go func() {
		f.inFlight.Add(-1)
		c.Done(result)
	}()
	return nil
}

func TestFloodOutlastsRefusalsAndEndsWithAFailure(t *testing.T) {
	f := Flood{Logs: 4, RecordBytes: 8, Window: 8, Length: time.Minute}
	if _, err := f.Run(t.Context(), &flooded{window: 8}); !errors.Is(err, errHundredth) {
		t.Errorf("the flood ended with %v", err)
	}
}
