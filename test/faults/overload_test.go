package btrlog_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/client/read"
)

// P15: a full window refuses an append immediately and without allocating.
func TestRefusalAllocatesNothing(t *testing.T) {
	c := newCluster(t, "n1", "n2", "n3")
	client := c.client()
	c.create(client, "orders", btrlog.LogOptions{Window: 4})
	w := c.writer(client, "orders")
	c.stop("n1")
	c.stop("n2")
	for range 4 {
		if _, err := w.TryAppend([]byte("x")); err != nil {
			t.Fatal(err)
		}
	}
	next, rec := w.Info().Next, []byte("x")
	_, full := w.TryAppend(rec)
	if !errors.Is(full, btrlog.ErrWindowFull) {
		t.Fatal(full)
	}
	n := testing.AllocsPerRun(1000, func() {
		if _, err := w.TryAppend(rec); err != full {
			t.Fatal(err)
		}
	})
	if n > 0.01 {
		t.Errorf("%v allocations to be refused", n)
	}
	if got := w.Info().Next; got != next {
		t.Errorf("refused appends were given the LSNs %d to %d", next, got-1)
	}
	// Once there is room the next is taken, and a writer that has ended says so.
	c.start("n1")
	if err := w.Sync(t.Context(), next-1); err != nil {
		t.Fatal(err)
	}
	if _, err := w.TryAppend(rec); err != nil {
		t.Errorf("with room again: %v", err)
	}
	c.stop("n1")
	for full = nil; full == nil; {
		_, full = w.TryAppend(rec)
	}
	if err := client.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := w.TryAppend(rec); !errors.Is(err, btrlog.ErrClosed) {
		t.Errorf("after the client's end: %v", err)
	}
}

// An overload that outlasts Config.Timeout does not end Follow. Only the context does.
func TestFollowWaitsDuringOverload(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "n1")
	client := c.client()
	c.create(client, "orders", btrlog.LogOptions{Replicas: 1})
	last := fill(t, c.writer(client, "orders"), 1)
	r := c.reader(c.client(func(cfg *btrlog.Config) { cfg.Timeout = 500 * time.Millisecond }), "orders")
	c.stop("n1")
	*private[bool](*private[*read.Reader](r, "inner"), "busy") = true // as after the reply of an overloaded node
	ctx, cancel := context.WithCancel(t.Context())                    // a deadline would override Config.Timeout
	defer cancel()
	time.AfterFunc(1500*time.Millisecond, cancel)
	var err error
	for _, err = range r.Follow(ctx, last+1) {
		break
	}
	if !errors.Is(err, btrlog.ErrUnavailable) || !errors.Is(err, context.Canceled) {
		t.Errorf("Follow ended with %v, want a cancellation", err)
	}
}
