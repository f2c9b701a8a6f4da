package client_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore/faulty"
)

// TestTakeoverUnderMetadataFaults lets each compare-and-swap of a takeover suffer each fault once:
// the open succeeds, takes one epoch, and loses nothing (P1, R13, R14).
func TestTakeoverUnderMetadataFaults(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	c.Create(c.Client(), "orders", btrlog.LogOptions{})
	last := btrlog.LSN(0)
	epoch := btrlog.Epoch(0)
	for _, fault := range []faulty.Fault{
		faulty.Unavailable, faulty.Conflict, faulty.LostRequest, faulty.LostReply, faulty.HiddenRetry,
	} {
		for skip := range 2 {
			store := faulty.New(c.Store, faulty.Config{})
			client := c.Client(func(cfg *btrlog.Config) { cfg.Store = store })
			store.Add(faulty.Rule{Ops: faulty.PutIfMatch, Prefix: "logs/", Fault: fault, Skip: skip, Count: 1})
			w := c.Writer(client, "orders")
			if i := w.Info(); i.Recovered != last || i.Epoch != epoch+1 {
				t.Fatalf("fault %d at swap %d: %+v, want LSN %d and epoch %d", fault, skip+1, i, last, epoch+1)
			}
			epoch++
			last = cluster.Fill(t, w, 5)
			if err := w.Close(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	}
	cluster.Check(t, c.Reader(c.Client(), "orders"), 1, last)
}

// The object store fails after a Reopen has acquired its epoch. A second Reopen loses no record,
// and the writer is not fenced by its own epoch.
func TestReopenThatFailedIsRepeated(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3", "n4")
	store := faulty.New(c.Store, faulty.Config{})
	client := c.Client(func(cfg *btrlog.Config) { cfg.Store = store })
	short := func() context.Context {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		t.Cleanup(cancel)
		return ctx
	}
	c.Create(client, "orders", btrlog.LogOptions{Nodes: []string{"n1", "n2", "n3"}})
	w := c.Writer(client, "orders")
	last := cluster.Fill(t, w, 10)

	// Before the token: the writer goes on.
	store.Add(faulty.Rule{Ops: faulty.PutIfMatch, Prefix: "logs/", Fault: faulty.Unavailable})
	var e *btrlog.Error
	o := btrlog.ReopenOptions{Replace: map[string]string{"n3": "n4"}}
	if err := w.Reopen(short(), o); !errors.As(err, &e) || e.Kind != btrlog.ErrUnavailable ||
		e.Unknown || !e.Retryable {
		t.Fatalf("re-open without the store: %v", err)
	}
	last = cluster.Fill(t, w, 10)

	// Between token and install: it waits.
	unknown := func(err error) bool { return errors.As(err, &e) && e.Unknown }
	if err := cluster.TimesOut(t, 3*time.Second, unknown, func(ctx context.Context) error {
		store.Heal()
		store.Add(faulty.Rule{Ops: faulty.PutIfMatch, Prefix: "logs/", Fault: faulty.Unavailable, Skip: 1})
		return w.Reopen(ctx, o)
	}); !errors.As(err, &e) || e.Kind != btrlog.ErrUnavailable ||
		!e.Unknown || !e.Retryable {
		t.Fatalf("re-open that lost the store half way: %v", err)
	}
	if err := w.Err(); err != nil {
		t.Fatalf("the writer has ended: %v", err)
	}
	if _, err := w.TryAppend(nil); !errors.Is(err, btrlog.ErrWindowFull) {
		t.Fatalf("append between two epochs: %v", err)
	}
	appended := make(chan error, 1)
	go func() {
		lsn, err := w.Append(t.Context(), cluster.Payload(last+1))
		if err == nil {
			err = w.Sync(t.Context(), lsn)
		}
		appended <- err
	}()
	store.Heal()
	if err := w.Reopen(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	if err := <-appended; err != nil {
		t.Fatal(err)
	}
	last = cluster.Fill(t, w, 10)
	cluster.Check(t, c.Reader(c.Client(), "orders"), 1, last)

	// A token whose outcome is not known, and which was applied, is found again by its nonce.
	store.Add(faulty.Rule{Ops: faulty.PutIfMatch, Prefix: "logs/", Fault: faulty.LostReply, Count: 1})
	store.Add(faulty.Rule{Ops: faulty.Get, Prefix: "logs/", Fault: faulty.Unavailable})
	if err := w.Reopen(short(), btrlog.ReopenOptions{}); !errors.As(err, &e) || !e.Retryable {
		t.Fatalf("re-open with a token of unknown outcome: %v", err)
	}
	store.Heal()
	if err := w.Reopen(t.Context(), btrlog.ReopenOptions{}); err != nil {
		t.Fatal(err)
	}
	last = cluster.Fill(t, w, 10)
	cluster.Check(t, c.Reader(c.Client(), "orders"), 1, last)
}
