package client_test

import (
	"errors"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

func TestDiscardGivesUpOnlyTheEndThatWasNamed(t *testing.T) {
	t.Parallel()
	ctx := cluster.Patient(t)
	c := cluster.New(t, cluster.Three...)
	owner := c.Client().As(btrlog.Mark{Kind: "shop"})
	id := c.Create(owner, "log", btrlog.LogOptions{Positions: true}).ID
	w := c.Writer(owner, "log")
	cluster.AppendAt(t, w, 10, 20, 1000)
	third := btrlog.LostRange{From: 3, To: 3}
	if err := c.Client().Discard(ctx, "log", id, third); !errors.Is(err, btrlog.ErrWrongKind) {
		t.Fatalf("a stranger's discard ends with %v", err)
	}
	cluster.AppendAt(t, w, 2000) // it was not fenced
	for _, wrong := range []btrlog.LostRange{{From: 3, To: 3}, {From: 6, To: 9}, {From: 0, To: 4}, {From: 4, To: 3}} {
		if err := owner.Discard(ctx, "log", id, wrong); !errors.Is(err, btrlog.ErrInvalid) {
			t.Fatalf("the discard of %+v in a log that ends at 4 ends with %v", wrong, err)
		}
	}
	cluster.Check(t, c.Reader(owner, "log"), 1, 4)

	c.Stop("n3") // it keeps its copies, and never hears of the loss from the open
	for range 2 {
		cluster.Must(t, owner.Discard(ctx, "log", id, btrlog.LostRange{From: 3, To: 6}))
	}
	c.Start("n3")
	c.Stop("n1")
	w = c.Writer(owner, "log")
	cluster.WantPosition(t, w, 20)
	if lsn := cluster.AppendAt(t, w, 30); lsn != 7 {
		t.Fatalf("the next record has LSN %d, want 7", lsn)
	}
	cluster.Must(t, w.Archive(ctx, 7))
	archive, err := c.Client().OpenArchiveReader(ctx, "log")
	cluster.Must(t, err)
	for _, r := range []*btrlog.Reader{c.Reader(c.Client(), "log"), archive} {
		if data, err := r.Read(ctx, 3, nil); !errors.Is(err, btrlog.ErrDataLoss) {
			t.Errorf("a discarded record reads as %q, %v", data, err)
		}
		cluster.WantSeek(t, r, 20, 2, nil)
		cluster.WantSeek(t, r, 25, 7, nil)
		cluster.WantSeek(t, r, 31, 0, btrlog.ErrNotFound)
	}
}
