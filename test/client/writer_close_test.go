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

// A Close that could not drain must not turn into success when it is called once more.
func TestEveryCloseReturnsWhatTheFirstDid(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{})
	w := c.Writer(client, "orders")
	last := cluster.Fill(t, w, 5)
	c.Stop("n1")
	c.Stop("n2")
	for range 2 {
		if _, err := w.Append(t.Context(), []byte("unknown")); err != nil {
			t.Fatal(err)
		}
	}
	short, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	first := w.Close(short)
	var e *btrlog.Error
	if !errors.As(first, &e) || e.Kind != btrlog.ErrUnavailable || !e.Unknown || e.Retryable || e.From != last+1 ||
		e.To != last+2 {
		t.Fatalf("close without a quorum: %+v, %v", e, first)
	}
	if err := w.Err(); !errors.As(err, &e) || e.Kind != btrlog.ErrClosed || !e.Unknown || e.From != last+1 ||
		e.To != last+2 {
		t.Errorf("why the writer ended: %v", err)
	}
	c.Start("n1") // which changes nothing: the writer is released
	for range 2 {
		if err := w.Close(t.Context()); err != first {
			t.Errorf("another close: %v, the first: %v", err, first)
		}
	}

	w = c.Writer(client, "orders")
	for range 2 {
		if err := w.Close(t.Context()); err != nil {
			t.Errorf("close of a drained writer: %v", err)
		}
	}
}

func TestCloseAfterTheClientsClose(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{})
	w := c.Writer(client, "orders")
	c.Stop("n1")
	c.Stop("n2")
	if _, err := w.Append(t.Context(), []byte("unknown")); err != nil {
		t.Fatal(err)
	}
	if err := client.Close(); err != nil {
		t.Fatal(err)
	}
	var e *btrlog.Error
	for range 2 {
		if err := w.Close(t.Context()); !errors.As(err, &e) || e.Kind != btrlog.ErrClosed || !e.Unknown ||
			e.From != 1 || e.To != 1 {
			t.Errorf("close after the client's: %v", err)
		}
	}
}

func TestOnCommitTakesNilAndAddsFunctions(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{})
	w := c.Writer(client, "orders")
	var told [2]btrlog.LSN
	w.OnCommit(nil)
	w.OnCommit(func(lsn btrlog.LSN) { told[0] = lsn })
	w.OnCommit(func(lsn btrlog.LSN) { told[1] = lsn })
	last := cluster.Fill(t, w, 5)
	if err := w.Close(t.Context()); err != nil { // waits for the last call
		t.Fatal(err)
	}
	if told[0] != last || told[1] != last {
		t.Errorf("told %v, committed %d", told, last)
	}
}

func TestEndedWriterTrimsNothing(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client, other, ctx := c.Client(), c.Client(), cluster.Patient(t)
	for _, how := range []struct {
		name string
		want error
		end  func(name string, w *btrlog.Writer)
	}{
		{"closed", btrlog.ErrClosed, func(_ string, w *btrlog.Writer) { cluster.Must(t, w.Close(ctx)) }},
		{"unaware", btrlog.ErrFenced, func(name string, _ *btrlog.Writer) { c.Writer(other, name) }},
		{"fenced", btrlog.ErrFenced, func(name string, w *btrlog.Writer) {
			c.Writer(other, name)
			wait.For(t, "the writer ends", func() bool { w.Heartbeat(); return w.Err() != nil })
		}},
	} {
		for name, trim := range map[string]func(*btrlog.Writer) error{
			"plain":       func(w *btrlog.Writer) error { return w.Trim(ctx, 3) },
			"lsn":         func(w *btrlog.Writer) error { return w.Trim(ctx, 3) },
			"by-position": func(w *btrlog.Writer) error { return w.TrimPosition(ctx, 30) },
		} {
			log := how.name + "-" + name
			c.Create(client, log, btrlog.LogOptions{Positions: name != "plain"})
			w := c.Writer(client, log)
			if name == "plain" {
				cluster.Fill(t, w, 2)
			} else {
				cluster.Must(t, w.Sync(ctx, cluster.AppendAt(t, w, 10, 20)))
			}
			how.end(log, w)
			err := trim(w)
			info, failed := client.Info(ctx, log)
			if cluster.Must(t, failed); !errors.Is(err, how.want) || info.TrimBefore != 1 {
				t.Errorf("%s: %v, and the log begins at LSN %d", log, err, info.TrimBefore)
			}
			wait.For(t, "the writer has ended", func() bool { return errors.Is(w.Err(), how.want) })
			if err := w.Reopen(ctx, btrlog.ReopenOptions{}); !errors.Is(err, how.want) {
				t.Errorf("%s: Reopen: %v", log, err)
			}
		}
	}
}

func TestClientClosesDuringFollow(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client()
	c.Create(client, "log", btrlog.LogOptions{})
	cluster.Fill(t, c.Writer(client, "log"), 1)
	var last error
	for _, last = range c.Reader(client, "log").Follow(cluster.Patient(t), 1) {
		cluster.Must(t, client.Close())
	}
	if e := (*btrlog.Error)(nil); !errors.As(last, &e) || e.Kind != btrlog.ErrClosed || e.Retryable {
		t.Errorf("Follow ended with %#v", last)
	}
}
