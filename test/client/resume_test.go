package client_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// endedWriter commits a record, and returns the options with which its program may go on.
func endedWriter(t *testing.T, c *cluster.Cluster) btrlog.WriterOptions {
	t.Helper()
	c.Create(c.Client(), "orders", btrlog.LogOptions{Nodes: cluster.Three})
	w := c.Writer(c.Client(), "orders")
	lsn, err := w.Append(t.Context(), []byte("first"))
	cluster.Must(t, err)
	cluster.Must(t, w.Sync(t.Context(), lsn))
	cluster.Must(t, w.Close(t.Context()))
	return btrlog.WriterOptions{Log: w.Info().ID, Resumes: w.Info().Epoch}
}

func TestAWriterResumesAfterMovesAndFailedAttempts(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3", "n4")
	resume := endedWriter(t, c)
	client := c.Client()
	move := btrlog.MoveOptions{Nodes: []string{"n1", "n2", "n4"}, IfSilentFor: time.Millisecond}
	wait.For(t, "the move", func() bool { return client.MoveLog(cluster.Patient(t), "orders", move) == nil })

	c.Stop("n1")
	c.Stop("n2")
	brief, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if _, err := client.OpenWriter(brief, "orders", resume); err == nil {
		t.Fatal("a writer has opened without a quorum")
	}
	c.Start("n1")
	c.Start("n2")

	// The program may not learn of an open that has succeeded.
	for range 2 {
		w, err := client.OpenWriter(cluster.Patient(t), "orders", resume)
		cluster.Must(t, err)
		if got := w.Info().Recovered; got != 1 {
			t.Errorf("the log ends at %d", got)
		}
		cluster.Must(t, w.Close(t.Context()))
	}
}

func TestAWriterDoesNotResumeAfterAnother(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	resume := endedWriter(t, c)
	other := c.Writer(c.Client(), "orders")

	if _, err := c.Client().OpenWriter(t.Context(), "orders", resume); !errors.Is(err, btrlog.ErrFenced) {
		t.Fatalf("beside another writer: %v", err)
	}
	lsn, err := other.Append(t.Context(), []byte("second"))
	cluster.Must(t, err)
	cluster.Must(t, other.Sync(t.Context(), lsn))
	cluster.Must(t, other.Close(t.Context()))
	if _, err := c.Client().OpenWriter(t.Context(), "orders", resume); !errors.Is(err, btrlog.ErrFenced) {
		t.Fatalf("after another writer: %v", err)
	}

	resume.Log = 0
	if _, err := c.Client().OpenWriter(t.Context(), "orders", resume); !errors.Is(err, btrlog.ErrInvalid) {
		t.Errorf("without the log's ID: %v", err)
	}
}

func TestOnlyOneClientResumesAnEpoch(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	resume := endedWriter(t, c)
	first, err := c.Client().OpenWriter(cluster.Patient(t), "orders", resume)
	cluster.Must(t, err)

	if _, err := c.Client().OpenWriter(t.Context(), "orders", resume); !errors.Is(err, btrlog.ErrFenced) {
		t.Errorf("the second client's open returns %v", err)
	}
	cluster.Fill(t, first, 1)
}

// A pool of connections may close its client after a failure.
func TestANewClientResumesAfterAFailedAttemptAndAMove(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3", "n4")
	resume := endedWriter(t, c)
	client := c.Client()
	c.Stop("n1")
	c.Stop("n2")
	wait.For(t, "an attempt that gets an epoch", func() bool {
		brief, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		_, _ = client.OpenWriter(brief, "orders", resume) // no quorum runs
		log, err := c.Catalog().Load(t.Context(), "orders")
		return err == nil && protocol.Epoch(resume.Resumes) < log.Record.Epoch
	})
	c.Start("n1")
	c.Start("n2")
	move := btrlog.MoveOptions{Nodes: []string{"n1", "n2", "n4"}, IfSilentFor: time.Millisecond}
	wait.For(t, "the move", func() bool { return client.MoveLog(cluster.Patient(t), "orders", move) == nil })

	w, err := c.Client().OpenWriter(cluster.Patient(t), "orders", resume)
	cluster.Must(t, err)
	cluster.Fill(t, w, 1)
}
