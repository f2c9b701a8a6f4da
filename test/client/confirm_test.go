package client_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

func TestConfirmNeedsAQuorumThatHasNotFencedTheWriter(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Three...)
	ctx := cluster.Patient(t)
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{})
	old := c.Writer(client, "orders")
	cluster.Must(t, old.Confirm(ctx))

	// One node still promises the old epoch, because it misses the takeover.
	c.Stop("n3")
	next := c.Writer(c.Client(), "orders")
	cluster.Must(t, next.Confirm(ctx))
	c.Start("n3")
	if err := old.Confirm(ctx); !errors.Is(err, btrlog.ErrFenced) {
		t.Fatalf("the replaced writer got %v, want ErrFenced", err)
	}
	if lsn := next.Info().Next; lsn != 1 {
		t.Fatalf("the next LSN is %d, want that nothing was appended", lsn)
	}

	c.Stop("n1")
	c.Stop("n2")
	brief, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
	defer cancel()
	if err := next.Confirm(brief); !errors.Is(err, btrlog.ErrUnavailable) {
		t.Fatalf("with one node of three, Confirm returned %v, want ErrUnavailable", err)
	}
}
