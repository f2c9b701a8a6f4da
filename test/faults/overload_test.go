package faults_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/client/read"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// P15: a full window refuses an append immediately and without allocating.
func TestRefusalAllocatesNothing(t *testing.T) {
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{Window: 4})
	w := c.Writer(client, "orders")
	c.Stop("n1")
	c.Stop("n2")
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
	c.Start("n1")
	if err := w.Sync(t.Context(), next-1); err != nil {
		t.Fatal(err)
	}
	if _, err := w.TryAppend(rec); err != nil {
		t.Errorf("with room again: %v", err)
	}
	c.Stop("n1")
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
	c := cluster.New(t, "n1")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{Replicas: 1})
	last := cluster.Fill(t, c.Writer(client, "orders"), 1)
	r := c.Reader(c.Client(func(cfg *btrlog.Config) { cfg.Timeout = 500 * time.Millisecond }), "orders")
	c.Stop("n1")
	// Act as if the latest reply came from an overloaded node.
	*cluster.Private[bool](*cluster.Private[*read.Reader](r, "inner"),
		"busy") = true
	ctx,
		cancel := context.WithCancel(t.Context()) // a deadline would override Config.Timeout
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
