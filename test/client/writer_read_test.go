package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore"
)

// silentStore answers no request for the record of a log while it is silent.
type silentStore struct {
	objstore.Store
	silent  atomic.Bool
	waiting chan struct{}
}

func (s *silentStore) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	if s.silent.Load() && strings.Contains(key, "logs/") {
		select {
		case s.waiting <- struct{}{}:
		default:
		}
		<-ctx.Done()
		return nil, objstore.Info{}, &objstore.Error{
			Store: s.String(),
			Op:    "get",
			Key:   key,
			Kind:  objstore.ErrUnavailable,
			Err:   ctx.Err(),
		}
	}
	return s.Store.Get(ctx, key, r)
}

// If the object store hangs, each Writer.Read ends at its own deadline, regardless of earlier
// calls.
func TestWriterReadsWaitForThemselvesOnly(t *testing.T) {
	c := cluster.New(t, "n1")
	s := &silentStore{Store: c.Store, waiting: make(chan struct{}, 1)}
	client := c.Client(func(cfg *btrlog.Config) { cfg.Store = s })
	c.Create(client, "orders", btrlog.LogOptions{Replicas: 1, WriteQuorum: 1, Window: 16})
	w, err := client.OpenWriter(t.Context(), "orders", btrlog.WriterOptions{RetainRecords: 1, RetainBytes: 1})
	if err != nil {
		t.Fatal(err)
	}
	for range 64 {
		if _, err := w.Append(t.Context(), []byte("r")); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Sync(t.Context(), 64); err != nil {
		t.Fatal(err)
	}
	// After its own discard, a client reads nothing without new metadata.
	cluster.Must(t, client.Discard(t.Context(), "orders", w.Info().ID, btrlog.LostRange{From: 64, To: 64}))
	s.silent.Store(true)
	patient, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	first := make(chan error, 1)
	go func() { _, err := w.Read(patient, 1, nil); first <- err }()
	select {
	case <-s.waiting:
	case err := <-first:
		t.Fatalf("the read has not asked the store, and ends with %v", err)
	}
	hasty, stop := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer stop()
	if _, err := w.Read(hasty, 1, nil); err == nil {
		t.Error("a read without the object store succeeded")
	}
	select {
	case err := <-first:
		t.Fatalf("the first read ended before the second: %v", err)
	default:
	}
	cancel()
	if err := <-first; err == nil {
		t.Error("the first read succeeded without the object store")
	}
}

// A rollback of many small records needs no node, and works although its context has ended.
func TestWriterReadsMoreThanItsWindowFromMemory(t *testing.T) {
	t.Parallel()
	const records, size = 5000, 128
	c := cluster.New(t, "n1")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{Replicas: 1})
	w := c.Writer(client, "orders")
	for x := btrlog.LSN(1); x <= records; x++ {
		_, err := w.Append(t.Context(), cluster.Record(x, size))
		cluster.Must(t, err)
	}
	cluster.Must(t, w.Sync(t.Context(), records))
	c.Stop("n1")

	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for x := btrlog.LSN(records); x > 0; x-- {
		if got, err := w.Read(ended, x, nil); err != nil || !bytes.Equal(got, cluster.Record(x, size)) {
			t.Fatalf("read of LSN %d: %.20q, %v", x, got, err)
		}
	}
}

// lookupStore does not count the reads of the nodes' records, which a client repeats by itself
// while a node is down.
type lookupStore struct{ *cluster.CountingStore }

func (s lookupStore) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	if strings.Contains(key, "nodes/") {
		return s.Store.Get(ctx, key, r)
	}
	return s.CountingStore.Get(ctx, key, r)
}

// Without a quorum, the writer can still read its uncommitted records. Other readers cannot.
func TestWriterReadsWhatIsNotCommitted(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client(func(cfg *btrlog.Config) { cfg.Store = lookupStore{c.Store} })
	c.Create(client, "orders", btrlog.LogOptions{SegmentBytes: 64 << 10, Window: 16})
	w, err := client.OpenWriter(t.Context(), "orders", btrlog.WriterOptions{RetainRecords: 16})
	cluster.Must(t, err)
	record := func(x btrlog.LSN) []byte { return bytes.Repeat(fmt.Appendf(nil, "%8d.", x), 100) }
	const n = 400
	for x := btrlog.LSN(1); x <= n; x++ {
		if _, err := w.Append(t.Context(), record(x)); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Sync(t.Context(), n); err != nil {
		t.Fatal(err)
	}
	c.Stop("n2")
	c.Stop("n3")
	began := time.Now()
	if _, err := w.Append(t.Context(), record(n+1)); err != nil {
		t.Fatal(err)
	}
	before := c.Store.Requests.Load()
	for _, x := range []btrlog.LSN{n + 1, n, n - 10} {
		got, err := w.Read(t.Context(), x, []byte("kept "))
		if err != nil || string(got) != "kept "+string(record(x)) {
			t.Fatalf("read of LSN %d: %.20q, %v", x, got, err)
		}
	}
	// A stalled writer reads the metadata at most once a second. The committed records share one
	// more read for each half second, which shows that nobody has destroyed them.
	if got := c.Store.Requests.Load(); got-before > 1+int64(3*time.Since(began)/time.Second) {
		t.Errorf("reads of the writer's own tail made %d requests of the store", got-before)
	}
	if w.Committed() != n {
		t.Fatalf("committed %d: this test proves nothing", w.Committed())
	}
	for _, x := range []btrlog.LSN{0, n + 2} {
		if _, err := w.Read(t.Context(), x, nil); !errors.Is(err, btrlog.ErrInvalid) {
			t.Errorf("read of LSN %d, which has not been assigned: %v", x, err)
		}
	}

	c.Start("n2")
	c.Start("n3")
	if err := w.Sync(t.Context(), n+1); err != nil {
		t.Fatal(err)
	}
	// What the writer dropped long ago comes from nodes or archive.
	if got, err := w.Read(t.Context(), 3, nil); err != nil || !bytes.Equal(got, record(3)) {
		t.Fatalf("read of LSN 3: %.20q, %v", got, err)
	}
	if err := w.Trim(t.Context(), 11); err != nil {
		t.Fatal(err)
	}
	var e *btrlog.Error
	if _, err := w.Read(t.Context(), 10, nil); !errors.As(err, &e) || e.Kind != btrlog.ErrTrimmed || e.To != 10 {
		t.Errorf("read below the trim point: %v", err)
	}

	// A fenced writer no longer says what a record of its own is, unless it knows it committed.
	c.Stop("n2")
	c.Stop("n3")
	last, err := w.Append(t.Context(), record(n+2))
	if err != nil {
		t.Fatal(err)
	}
	c.Start("n2")
	c.Start("n3")
	second := c.Writer(c.Client(), "orders")
	if _, err := w.Append(t.Context(), record(n+3)); err == nil { // an idle writer would not hear of it
		<-w.Done()
	}
	if w.Committed() < last {
		if _, err := w.Read(t.Context(), last, nil); !errors.Is(err, btrlog.ErrFenced) {
			t.Errorf("read of LSN %d of a fenced writer: %v", last, err)
		}
	}
	if got, err := w.Read(t.Context(), n+1, nil); err != nil || !bytes.Equal(got, record(n+1)) {
		t.Errorf("read of committed LSN %d of a fenced writer: %.20q, %v", n+1, got, err)
	}
	if err := second.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
}
