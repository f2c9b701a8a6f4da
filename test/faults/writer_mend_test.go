package btrlog_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/objstore/faulty"
)

// A writer in a zone that was cut off may hear from its nodes before it reaches the object store
// again. Its wait for the metadata must begin with the nodes' refusal, and not with the outage.
func TestDisplacedWriterSurvivesALongOutageOfTheStore(t *testing.T) {
	t.Parallel()
	const timeout = 5 * time.Second
	c := newCluster(t, "n1", "n2", "n3")
	store, other := faulty.New(c.store, faulty.Config{}), c.client()
	client := c.client(func(cfg *btrlog.Config) { cfg.Store, cfg.Timeout = store, timeout })
	c.create(other, "log", btrlog.LogOptions{})
	w := c.writer(client, "log")
	appendNext := func() btrlog.LSN {
		lsn, err := w.Append(patient(t), payload(w.Info().Next))
		if err != nil {
			t.Fatal(err)
		}
		return lsn
	}
	failedRead := func() {
		before := store.Requests(faulty.Get)
		eventually(t, "the writer reads its metadata", func() bool {
			return store.Requests(faulty.Get) > before || w.Err() != nil
		})
	}
	fill(t, w, 1)

	// A stall makes the writer look for its metadata, in vain for longer than the timeout.
	store.Add(faulty.Rule{Fault: faulty.Unavailable})
	c.stop("n1")
	c.stop("n2")
	stalled := appendNext()
	failedRead()
	for began := time.Now(); time.Since(began) <= timeout; {
		failedRead()
	}
	c.start("n1")
	c.start("n2")
	if err := w.Sync(patient(t), stalled); err != nil {
		t.Fatal(err)
	}

	eventually(t, "the writer is silent", func() bool {
		err := other.MoveLog(patient(t), "log", btrlog.MoveOptions{IfSilentFor: time.Millisecond})
		if err != nil && !errors.Is(err, btrlog.ErrWriterActive) {
			t.Fatal(err)
		}
		return err == nil
	})
	refused := appendNext()
	failedRead()
	store.Heal()
	if err := w.Sync(patient(t), refused); err != nil {
		t.Fatalf("only maintenance has opened the log, but the writer got: %v", err)
	}
	check(t, c.reader(other, "log"), 1, refused)
}

// A read of the metadata that began before the nodes' refusal cannot confirm it. The writer must
// not wait for such a read, which may hang until the timeout.
func TestRefusalRestartsTheReadOfTheMetadata(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "n1", "n2", "n3")
	var hangOnce atomic.Bool
	store := faulty.New(c.store, faulty.Config{Delay: func(ctx context.Context, _ faulty.Op, key string) error {
		if strings.HasSuffix(key, "logs/log.json") && hangOnce.Swap(false) {
			<-ctx.Done()
		}
		return ctx.Err()
	}})
	client := c.client(func(cfg *btrlog.Config) { cfg.Store, cfg.Timeout = store, time.Hour })
	other := c.client()
	c.create(other, "log", btrlog.LogOptions{})
	w := c.writer(client, "log")
	fill(t, w, 1)

	hangOnce.Store(true)
	c.stop("n1")
	c.stop("n2")
	if _, err := w.Append(patient(t), payload(2)); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the stalled writer reads its metadata", func() bool { return !hangOnce.Load() })
	c.start("n1")
	c.start("n2")
	c.writer(other, "log")
	lsn, err := w.Append(patient(t), payload(3))
	if err == nil {
		err = w.Sync(patient(t), lsn)
	}
	if !errors.Is(err, btrlog.ErrFenced) {
		t.Fatalf("another writer has the log, but the old one got: %v", err)
	}
}
