package timed_test

import (
	"context"
	"errors"
	"io"
	"iter"
	"sync/atomic"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

// absentStore refuses reads while it is away, or holds them until it is back.
type absentStore struct {
	objstore.Store
	hangs  bool
	away   atomic.Bool
	back   chan struct{}
	missed atomic.Int64
}

func (s *absentStore) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	if !s.away.Load() {
		return s.Store.Get(ctx, key, r)
	}
	s.missed.Add(1)
	if s.hangs {
		select {
		case <-s.back:
		case <-ctx.Done():
		}
	}
	return nil, objstore.Info{}, &objstore.Error{Store: s.String(), Op: "get", Key: key, Kind: objstore.ErrUnavailable,
		Err: errors.New("test: away")}
}

// A follower delivers new records while the object store is away. Afterwards it notices a move and
// a deletion.
func TestFollowerDoesWithoutTheStore(t *testing.T) {
	for name, hangs := range map[string]bool{"down": false, "hanging": true} {
		t.Run(name, func(t *testing.T) {
			cluster.Simulate(t, func(t *testing.T) {
				c := cluster.New(t, "n1", "n2", "n3", "n4", "n5")
				client := c.Client()
				ctx := cluster.Patient(t)
				c.Create(client, "orders", btrlog.LogOptions{Nodes: []string{"n1", "n2", "n3"}})
				w := c.Writer(client, "orders")
				store := &absentStore{Store: c.Store, hangs: hangs, back: make(chan struct{})}
				r := c.Reader(c.Client(func(cfg *btrlog.Config) { cfg.Store = store }), "orders")
				next, stop := iter.Pull2(r.Follow(ctx, 1))
				defer stop()
				keepsUp := func() {
					t.Helper()
					want := cluster.Fill(t, w, 1)
					if rec, err, _ := next(); err != nil || rec.LSN != want {
						t.Fatalf("followed to LSN %d, want %d: %v", rec.LSN, want, err)
					}
				}
				keepsUp()
				_, err := r.Tail(ctx) // it has found a quorum now
				cluster.Must(t, err)
				store.away.Store(true)
				wait.For(t, "the follower misses the store", func() bool { return store.missed.Load() > 0 })
				for range 20 {
					keepsUp()
				}
				store.away.Store(false)
				close(store.back)
				w, err = client.OpenWriter(ctx, "orders", btrlog.WriterOptions{Replace: map[string]string{"n1": "n4",
					"n2": "n5"}})
				cluster.Must(t, err)
				c.Stop("n3")
				keepsUp()
				cluster.Must(t, client.Delete(ctx, "orders"))
				if _, err, _ := next(); !errors.Is(err, btrlog.ErrNotFound) {
					t.Errorf("after the deletion: %v", err)
				}
			})
		})
	}
}
