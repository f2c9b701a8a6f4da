package client_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/takeover"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// While nothing is archived, an open that would overflow the history is refused, and the current
// writer keeps the log. Once archiving catches up, the log opens with a short history and all its
// records.
func TestTakeoversWhileNothingIsArchived(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client()
	const shorten, refuse = 4, 12
	cluster.Inner(client).Takeover.History = takeover.HistoryLimits{Shorten: shorten, Refuse: refuse}
	c.Create(client, "orders", btrlog.LogOptions{Nodes: []string{"n1", "n2", "n3"}, FlushAge: 1_000_000})
	c.NodeStore.ArchiveDown.Store(true)
	var last btrlog.LSN
	var w *btrlog.Writer
	for {
		next, err := client.OpenWriter(t.Context(), "orders", btrlog.WriterOptions{})
		if err != nil {
			var e *btrlog.Error
			if !errors.Is(err, btrlog.ErrUnavailable) || !errors.As(err, &e) || !e.Retryable ||
				!strings.Contains(err.Error(), "12 takeovers after LSN 0") {
				t.Fatalf("behind LSN %d: %v", last, err)
			}
			break
		}
		// an open that repairs the last record begins at it, and its entry replaces the one before
		if last >= 5*refuse {
			t.Fatalf("takeover %d is not refused", last+1)
		}
		w = next
		last = cluster.Fill(t, w, 1)
	}
	last = cluster.Fill(t, w, 3) // it was not fenced
	info, err := client.Info(t.Context(), "orders")
	if err != nil || len(info.History) != refuse || info.Epoch != w.Info().Epoch {
		t.Fatalf("%d takeovers are listed, epoch %d, the writer has %d: %v", len(info.History), info.Epoch,
			w.Info().Epoch, err)
	}
	if err := w.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	c.NodeStore.ArchiveDown.Store(false)
	wait.For(t, "the log to open, and its record to be short", func() bool {
		if w, err = client.OpenWriter(t.Context(), "orders", btrlog.WriterOptions{}); err != nil {
			return false // not enough is archived yet
		}
		last = cluster.Fill(t, w, 1)
		if err := w.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		info, err := client.Info(t.Context(), "orders")
		return err == nil && len(info.History) <= shorten
	})
	cluster.Check(t, c.Reader(c.Client(), "orders"), 1, last)
}
