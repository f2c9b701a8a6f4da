package timelimit

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"
)

// after waits on the clock of the test's bubble.
func after(d time.Duration) { <-time.After(d) }

// ended returns how long after now ctx ends.
func ended(ctx context.Context) time.Duration {
	began := time.Now()
	<-ctx.Done()
	return time.Since(began)
}

func TestWithoutProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := WithoutProgress(t.Context(), 10*time.Second, "nothing came")
		defer stop()
		for range 100 { // many times the limit
			after(9 * time.Second)
			Progress(ctx)
		}
		if err := ctx.Err(); err != nil {
			t.Fatalf("work that makes progress was ended: %v", context.Cause(ctx))
		}
		if d := ended(ctx); d != 10*time.Second {
			t.Errorf("work without progress was ended after %v", d)
		}
		err := Why(ctx, io.ErrUnexpectedEOF)
		if err == nil || err.Error() != "nothing came for 10s" || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the reason is %v", err)
		}
		if err := Why(ctx, nil); err != nil {
			t.Errorf("work that has succeeded has the error %v", err)
		}
	})
}

// What arrives of a body is progress, an end of it is not.
func TestReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := WithoutProgress(t.Context(), 10*time.Second, "nothing came")
		defer stop()
		r := Reader(ctx, iotest.OneByteReader(strings.NewReader("body")))
		for range "body" {
			after(9 * time.Second)
			if n, err := r.Read(make([]byte, 9)); n != 1 || err != nil {
				t.Fatal(n, err)
			}
		}
		after(9 * time.Second)
		if n, err := r.Read(make([]byte, 9)); n != 0 || err != io.EOF {
			t.Fatal(n, err)
		}
		if d := ended(ctx); d != time.Second {
			t.Errorf("ended %v after the end of the body, want 1s", d)
		}
	})
}

// The limit does not run in a pause, whatever progress others report meanwhile, nor after the work.
func TestPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := WithoutProgress(t.Context(), 10*time.Second, "nothing came")
		first, second := Pause(ctx), Pause(ctx)
		Progress(ctx)
		after(time.Hour)
		first()
		after(time.Hour)
		if ctx.Err() != nil {
			t.Fatalf("ended in a pause: %v", context.Cause(ctx))
		}
		second()
		if d := ended(ctx); d != 10*time.Second {
			t.Errorf("ended %v after the last pause", d)
		}
		stop()

		ctx, stop = WithoutProgress(t.Context(), 10*time.Second, "nothing came")
		stop()
		Progress(ctx)
		after(time.Hour)
		if err := Why(ctx, io.EOF); err != context.Canceled {
			t.Errorf("the reason after the work is %v", err)
		}
	})
}

// A reader of the output who takes his time ends no work.
func TestWriter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := WithoutProgress(t.Context(), 10*time.Second, "nothing came")
		defer stop()
		r, w := io.Pipe()
		go func() {
			after(time.Hour)
			_, _ = r.Read(make([]byte, 9))
		}()
		if n, err := Writer(ctx, w).Write([]byte("text")); n != 4 || err != nil || ctx.Err() != nil {
			t.Errorf("%d bytes written, %v, %v", n, err, context.Cause(ctx))
		}
		if d := ended(ctx); d != 10*time.Second {
			t.Errorf("ended %v after the output", d)
		}
	})
}

func TestWithoutLimit(t *testing.T) {
	ctx := t.Context()
	Progress(ctx)
	Pause(ctx)()
	r := strings.NewReader("")
	if Reader(ctx, r) != io.Reader(r) {
		t.Error("a reader that nobody needs")
	}
	if err := Why(ctx, io.EOF); err != io.EOF {
		t.Error(err)
	}
}
