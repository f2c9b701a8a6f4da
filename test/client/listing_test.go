package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/httpstore"
	"github.com/btrlog/btrlog/objstore/memory"
)

// endless is a store whose listings never end, and never show a log.
type endless struct {
	objstore.Store
	pages atomic.Int64
}

func (s *endless) List(ctx context.Context, prefix, after string, limit int) (objstore.Page, error) {
	if !strings.Contains(prefix, "logs/") {
		return s.Store.List(ctx, prefix, after, limit)
	}
	if err := ctx.Err(); err != nil {
		return objstore.Page{}, err
	}
	return objstore.Page{Objects: []objstore.Info{{Key: fmt.Sprintf("%s!%020d", prefix, s.pages.Add(1))}},
		More: true}, nil
}

// A listing that yields no log ends after Config.Timeout, however many pages it has.
func TestListingWithoutProgressEnds(t *testing.T) {
	c := cluster.New(t, "n1")
	client := c.Client(func(cfg *btrlog.Config) {
		cfg.Store, cfg.Timeout = &endless{Store: cfg.Store}, 200*time.Millisecond
	})
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	var last error
	for _, err := range client.Logs(ctx, "") {
		last = err
	}
	if !errors.Is(last, btrlog.ErrUnavailable) || !strings.Contains(last.Error(), "brought no log for 200ms") ||
		ctx.Err() != nil {
		t.Fatalf("the listing ended with %v", last)
	}
}

// unhurried is a store that needs a while for each of the first pages of a listing of the logs, and
// has one log on each.
type unhurried struct {
	objstore.Store
	delay time.Duration
	slow  atomic.Int64 // pages that are still slow
}

func (s *unhurried) List(ctx context.Context, prefix, after string, limit int) (objstore.Page, error) {
	if !strings.Contains(prefix, "logs/") {
		return s.Store.List(ctx, prefix, after, limit)
	}
	if s.slow.Add(-1) >= 0 {
		select {
		case <-time.After(s.delay):
		case <-ctx.Done():
		}
	}
	return s.Store.List(ctx, prefix, after, 1)
}

// RetireNode looks at all logs. That may take longer than Config.Timeout, as long as there is
// progress.
func TestRetireNodeWithALongListing(t *testing.T) {
	t.Parallel()
	// A stall looks like a lack of progress, so a busy machine needs a larger time scale. An
	// attempt that timed out may have retired the node all the same, so each has its own cluster.
	for timeout := time.Second; ; timeout *= 2 {
		c := cluster.New(t, "n1")
		setup := c.Client()
		for _, name := range []string{"a", "b", "c"} {
			c.Create(setup, name, btrlog.LogOptions{Replicas: 1})
		}
		slow := &unhurried{Store: c.Store, delay: timeout * 2 / 5}
		client := c.Client(func(cfg *btrlog.Config) { cfg.Store, cfg.Timeout = slow, timeout })
		slow.slow.Store(3)
		err := client.RetireNode(t.Context(), "n1")
		if errors.Is(err, btrlog.ErrUnavailable) && timeout < 20*time.Second {
			continue
		}
		// The three slow pages take longer than the timeout together.
		if unread := slow.slow.Load(); err != nil || unread > 0 {
			t.Errorf("got %v, with %d slow pages unread; want success after all three", err, max(unread, 0))
		}
		return
	}
}

// distant is a store that takes 20 ms for each request of a listing.
type distant struct{ objstore.Store }

const distance = 20 * time.Millisecond

func (s distant) List(ctx context.Context, prefix, after string, limit int) (objstore.Page, error) {
	<-time.After(distance)
	return s.Store.List(ctx, prefix, after, limit)
}

func (s distant) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	<-time.After(distance)
	return s.Store.Get(ctx, key, r)
}

// Listing 100,000 logs of a distant store takes at most 20 s, including a quarter for CPU time.
func TestListingOfADistantStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const logs = 2000
		store, ctx := memory.New(memory.Options{}), t.Context()
		catalog := func(s objstore.Store) *meta.Catalog {
			c, err := meta.New(s, meta.Config{Random: rand.Uint64, Now: time.Now, Ahead: conn.ReadAhead,
				Sleep: func(_ context.Context, d time.Duration) error { <-time.After(d); return nil }})
			if err != nil {
				t.Fatal(err)
			}
			return c
		}
		near := catalog(store)
		for i := range logs {
			if _, err := near.Create(ctx, fmt.Sprintf("log-%04d", i), meta.DefaultOptions()); err != nil {
				t.Fatal(err)
			}
		}
		began, seen := time.Now(), 0
		for log, err := range catalog(distant{store}).Logs(ctx, "") {
			if want := fmt.Sprintf("log-%04d", seen); err != nil || log.Record.Name != want {
				t.Fatalf("log %q instead of %q: %v", log.Record.Name, want, err)
			}
			seen++
		}
		if took := time.Since(began); seen != logs || took > 20*time.Second*3/4*logs/100_000 {
			t.Errorf("%d of %d logs in %v", seen, logs, took)
		}
	})
}

// crowd is a store that blocks reads until a given number of them are waiting.
type crowd struct {
	objstore.Store
	missing atomic.Int64
	all     chan struct{}
}

func (s *crowd) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	if s.missing.Add(-1) == 0 {
		close(s.all)
	}
	select {
	case <-s.all:
	case <-ctx.Done():
	}
	return s.Store.Get(ctx, key, r)
}

// A node serves all reads that a client makes at the same time for a listing.
func TestNodesServeAListing(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	inner := &crowd{Store: memory.New(memory.Options{}), all: make(chan struct{})}
	inner.missing.Store(conn.ReadAhead)
	if _, err := inner.Put(ctx, "x", nil, nil, objstore.Always()); err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(httpstore.Handler(inner, "", httpstore.HandlerOptions{}))
	defer server.Close()
	store, err := httpstore.New([]string{server.URL},
		httpstore.Options{DialTimeout: time.Minute, RequestTimeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	var wg sync.WaitGroup
	for range conn.ReadAhead {
		wg.Go(func() {
			if _, _, err := objstore.ReadAll(ctx, store, "x", 1); err != nil && ctx.Err() == nil {
				cancel()
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if err := ctx.Err(); err != nil {
		t.Fatal(err)
	}
}
