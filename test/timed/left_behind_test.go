package timed_test

import (
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// missRecords returns a writer that has committed some records while n1 was down.
func missRecords(t *testing.T) (*cluster.Cluster, *btrlog.Writer) {
	c := cluster.New(t, cluster.Three...)
	client := c.Client()
	c.Create(client, "log", btrlog.LogOptions{})
	c.Stop("n1")
	w := c.Writer(client, "log")
	cluster.Fill(t, w, 3)
	return c, w
}

// P15: the writer owes the records to that node, even if it never appends again.
func TestAnIdleWriterSuppliesANodeThatMissedItsOpen(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c, w := missRecords(t)
		c.Start("n1")
		wait.For(t, "n1 to have the records", func() bool { return c.Holds("n1", w.Committed()) })
	})
}

// Close waits only for a quorum. The bucket must then make up for the missing copy, unasked.
func TestWhatAClosedWriterOwesANodeReachesTheBucket(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c, w := missRecords(t)
		last := w.Committed()
		cluster.Must(t, w.Close(cluster.Patient(t)))
		c.Start("n1")

		wait.For(t, "the records to be archived", func() bool { return c.ArchivedThrough("n2") >= last })
		if c.Holds("n1", last) {
			t.Fatal("n1 has got the records, so this test shows nothing")
		}

		c.LoseDisks("n2", "n3")
		c.AcceptLoss("n2", "n3")
		cluster.Check(t, c.Reader(c.Client(), "log"), 1, last)
	})
}
