package timed_test

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore/faulty"
)

// A writer in a zone that was cut off may hear from its nodes before it reaches the object store
// again. Its wait for the metadata must begin with the nodes' refusal, and not with the outage.
func TestDisplacedWriterSurvivesALongOutageOfTheStore(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		const timeout = 5 * time.Second
		c := cluster.New(t, "n1", "n2", "n3")
		store, other := faulty.New(c.Store, faulty.Config{}), c.Client()
		client := c.Client(func(cfg *btrlog.Config) { cfg.Store, cfg.Timeout = store, timeout })
		c.Create(other, "log", btrlog.LogOptions{})
		w := c.Writer(client, "log")
		failedRead := func() {
			before := store.Requests(faulty.Get)
			wait.For(t, "the writer reads its metadata", func() bool {
				return store.Requests(faulty.Get) > before || w.Err() != nil
			})
		}
		cluster.Fill(t, w, 1)

		// A stall makes the writer look for its metadata, in vain for longer than the timeout.
		store.Add(faulty.Rule{Fault: faulty.Unavailable})
		c.Stop("n1")
		c.Stop("n2")
		stalled, err := w.Append(cluster.Patient(t), cluster.Payload(2))
		cluster.Must(t, err)
		failedRead()
		for began := time.Now(); time.Since(began) <= timeout; {
			failedRead()
		}
		c.Start("n1")
		c.Start("n2")
		if err := w.Sync(cluster.Patient(t), stalled); err != nil {
			t.Fatal(err)
		}

		wait.For(t, "the writer is silent", func() bool {
			err := other.MoveLog(cluster.Patient(t), "log", btrlog.MoveOptions{IfSilentFor: time.Millisecond})
			if err != nil && !errors.Is(err, btrlog.ErrWriterActive) {
				t.Fatal(err)
			}
			return err == nil
		})

		// The append itself waits if the nodes have already refused a watermark.
		refused := stalled + 1
		committed := make(chan error, 1)
		go func() {
			_, err := w.Append(cluster.Patient(t), cluster.Payload(refused))
			committed <- cmp.Or(err, w.Sync(cluster.Patient(t), refused))
		}()
		failedRead()
		store.Heal()
		if err := <-committed; err != nil {
			t.Fatalf("only maintenance has opened the log, but the writer got: %v", err)
		}
		cluster.Check(t, c.Reader(other, "log"), 1, refused)
	})
}

// A read of the metadata that began before the nodes' refusal cannot confirm it. The writer must
// not wait for such a read, which may hang until the timeout.
func TestRefusalRestartsTheReadOfTheMetadata(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, "n1", "n2", "n3")
		var hangOnce atomic.Bool
		store := faulty.New(c.Store, faulty.Config{Delay: func(ctx context.Context, _ faulty.Op, key string) error {
			if strings.HasSuffix(key, "logs/log.json") && hangOnce.Swap(false) {
				<-ctx.Done()
			}
			return ctx.Err()
		}})
		client := c.Client(func(cfg *btrlog.Config) { cfg.Store, cfg.Timeout = store, time.Hour })
		other := c.Client()
		c.Create(other, "log", btrlog.LogOptions{})
		w := c.Writer(client, "log")
		cluster.Fill(t, w, 1)

		hangOnce.Store(true)
		c.Stop("n1")
		c.Stop("n2")
		if _, err := w.Append(cluster.Patient(t), cluster.Payload(2)); err != nil {
			t.Fatal(err)
		}
		wait.For(t, "the stalled writer reads its metadata", func() bool { return !hangOnce.Load() })
		c.Start("n1")
		c.Start("n2")
		c.Writer(other, "log")
		lsn, err := w.Append(cluster.Patient(t), cluster.Payload(3))
		if err == nil {
			err = w.Sync(cluster.Patient(t), lsn)
		}
		if !errors.Is(err, btrlog.ErrFenced) {
			t.Fatalf("another writer has the log, but the old one got: %v", err)
		}
	})
}
