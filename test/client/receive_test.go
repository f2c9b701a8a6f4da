package client_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// A Sync that never gets a reply must give up the receiver's role, so that other logs of the client
// can commit. Its context still ends it.
func TestSyncReceivesForOthers(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3", "n4")
	client := c.Client()
	c.Create(client, "stuck", btrlog.LogOptions{Replicas: 1, WriteQuorum: 1, Nodes: []string{"n4"}})
	c.Create(client, "orders", btrlog.LogOptions{Nodes: []string{"n1", "n2", "n3"}})
	stuck, w := c.Writer(client, "stuck"), c.Writer(client, "orders")
	c.Stop("n4")
	lsn, err := stuck.Append(t.Context(), cluster.Payload(1))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- stuck.Sync(ctx, lsn) }()
	for i := range 50 {
		lsn, err := w.Append(t.Context(), cluster.Payload(btrlog.LSN(i+1)))
		if err != nil {
			t.Fatal(err)
		}
		if i%2 == 0 {
			if err := w.Sync(t.Context(), lsn); err != nil {
				t.Fatal(err)
			}
			continue
		}
		wait.For(t, "an append without Sync to be committed", func() bool { return w.Committed() >= lsn })
	}
	cancel()
	select {
	case err := <-ended:
		if !errors.Is(err, btrlog.ErrUnavailable) {
			t.Errorf("a Sync that its context ended: %v", err)
		}
	case <-time.After(2 * time.Minute):
		t.Fatal("a Sync outlives its context")
	}
}

// An open counts as a waiter. Otherwise the background receiver could stay idle after a Sync, and
// leave the open's replies in the socket.
func TestOpenIsWaitedFor(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{})
	if err := c.Writer(client, "orders").Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	c.Stop("n2")
	c.Stop("n3")
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() {
		_, err := client.OpenWriter(ctx, "orders", btrlog.WriterOptions{})
		ended <- err
	}()
	wait.For(t, "the open to be waited for",
		func() bool { return cluster.Inner(client).Transport.Stats().Waiting == 1 })
	cancel()
	if err := <-ended; err == nil {
		t.Error("a log was opened with one node of three")
	}
	if n := cluster.Inner(client).Transport.Stats().Waiting; n != 0 {
		t.Errorf("%d wait after the open", n)
	}
}
