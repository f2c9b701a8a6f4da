package btrlog_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
)

// A Close that could not drain must not turn into success when it is called once more.
func TestEveryCloseReturnsWhatTheFirstDid(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "n1", "n2", "n3")
	client := c.client()
	c.create(client, "orders", btrlog.LogOptions{})
	w := c.writer(client, "orders")
	last := fill(t, w, 5)
	c.stop("n1")
	c.stop("n2")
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
	c.start("n1") // which changes nothing: the writer is released
	for range 2 {
		if err := w.Close(t.Context()); err != first {
			t.Errorf("another close: %v, the first: %v", err, first)
		}
	}

	w = c.writer(client, "orders")
	for range 2 {
		if err := w.Close(t.Context()); err != nil {
			t.Errorf("close of a drained writer: %v", err)
		}
	}
}

func TestCloseAfterTheClientsClose(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "n1", "n2", "n3")
	client := c.client()
	c.create(client, "orders", btrlog.LogOptions{})
	w := c.writer(client, "orders")
	c.stop("n1")
	c.stop("n2")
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
	c := newCluster(t, "n1", "n2", "n3")
	client := c.client()
	c.create(client, "orders", btrlog.LogOptions{})
	w := c.writer(client, "orders")
	var told [2]btrlog.LSN
	w.OnCommit(nil)
	w.OnCommit(func(lsn btrlog.LSN) { told[0] = lsn })
	w.OnCommit(func(lsn btrlog.LSN) { told[1] = lsn })
	last := fill(t, w, 5)
	if err := w.Close(t.Context()); err != nil { // waits for the last call
		t.Fatal(err)
	}
	if told[0] != last || told[1] != last {
		t.Errorf("told %v, committed %d", told, last)
	}
}

func TestEndedWriterTrimsNothing(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "n1", "n2", "n3")
	client, other, ctx := c.client(), c.client(), patient(t)
	for _, how := range []struct {
		name string
		want error
		end  func(name string, w *btrlog.Writer)
	}{
		{"closed", btrlog.ErrClosed, func(_ string, w *btrlog.Writer) { must(t, w.Close(ctx)) }},
		{"unaware", btrlog.ErrFenced, func(name string, _ *btrlog.Writer) { c.writer(other, name) }},
		{"fenced", btrlog.ErrFenced, func(name string, w *btrlog.Writer) {
			c.writer(other, name)
			eventually(t, "the writer ends", func() bool { w.Heartbeat(); return w.Err() != nil })
		}},
	} {
		for name, trim := range map[string]func(*btrlog.Writer) error{
			"plain":       func(w *btrlog.Writer) error { return w.Trim(ctx, 3) },
			"lsn":         func(w *btrlog.Writer) error { return w.Trim(ctx, 3) },
			"by-position": func(w *btrlog.Writer) error { return w.TrimPosition(ctx, 30) },
		} {
			log := how.name + "-" + name
			c.create(client, log, btrlog.LogOptions{Positions: name != "plain"})
			w := c.writer(client, log)
			if name == "plain" {
				fill(t, w, 2)
			} else {
				must(t, w.Sync(ctx, appendAt(t, w, 10, 20)))
			}
			how.end(log, w)
			err := trim(w)
			info, failed := client.Info(ctx, log)
			if must(t, failed); !errors.Is(err, how.want) || info.TrimBefore != 1 {
				t.Errorf("%s: %v, and the log begins at LSN %d", log, err, info.TrimBefore)
			}
			eventually(t, "the writer has ended", func() bool { return errors.Is(w.Err(), how.want) })
			if err := w.Reopen(ctx, btrlog.ReopenOptions{}); !errors.Is(err, how.want) {
				t.Errorf("%s: Reopen: %v", log, err)
			}
		}
	}
}

func TestClientClosesDuringFollow(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "n1", "n2", "n3")
	client := c.client()
	c.create(client, "log", btrlog.LogOptions{})
	fill(t, c.writer(client, "log"), 1)
	var last error
	for _, last = range c.reader(client, "log").Follow(patient(t), 1) {
		must(t, client.Close())
	}
	if e := (*btrlog.Error)(nil); !errors.As(last, &e) || e.Kind != btrlog.ErrClosed || e.Retryable {
		t.Errorf("Follow ended with %#v", last)
	}
}
